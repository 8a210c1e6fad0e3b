"""clusterkit's side of the table of jobs, in its shortest form."""

import pytest

from tests.bench.jobs import measure


@pytest.mark.parametrize("is_backlog", [False, True], ids=["enqueued", "backlog"])
def test_each_job_runs(postgres, is_backlog):
    assert measure(postgres, "clusterkit", jobs=4, slots=2, is_backlog=is_backlog) > 0
