"""The comparison notices lost work, later jobs and more memory."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from clusterkit.durable.posts.post_poller import PostPoller

from .comparison import Comparison
from .draw import Probe, draw
from .scaling import BOUNDS, members_of, scaled_bounds
from .world import Job, Record, play

URGENT = Probe("urgent", "amid")


def record_of(wait=1.0, **fields):
    jobs = {"urgent": Job(URGENT, 0.0), "usual": Job(None, 0.0)}
    return Record(jobs, **{"runs": [(wait, "urgent"), (99.0, "usual")]} | fields)


@pytest.mark.parametrize(
    ("ours", "limit", "kinds"),
    [
        (record_of(2), "tenant keys", []),
        (record_of(90), "tenant keys", ["wait"]),
        (record_of(90), "no keys", ["wait"]),
        (record_of(entities=99), "no keys", ["memory"]),
        (record_of(tasks=99), "tenant keys", ["memory"]),
        (record_of(runs=[(1, "urgent"), (200, "usual")]), "none", ["duration"]),
        (record_of(runs=[(1, "urgent")]), "none", ["work"]),
        (record_of(left=1), "none", ["work"]),
        ("KeyError()", "none", ["error"]),
    ],
)
def test_a_figure_fails_if_it_is_markedly_worse(ours, limit, kinds):
    comparison = Comparison(lambda _: ours, {"old": lambda _: record_of()})
    backlog = replace(draw(0), limit=limit, probes=(URGENT,))
    assert [kind for kind, _ in comparison.failures(backlog)] == kinds


def test_the_comparison_notices_a_backlog_that_is_loaded_whole():
    def play_without_pacing(backlog):
        with patch.object(PostPoller, "_is_large_backlog", lambda *_: False):
            return play(backlog)

    comparison = Comparison(play_without_pacing, {"paced": play}, schedules=1)
    assert [kind for kind, _ in comparison.failures(draw(0))] == ["memory"]


def test_each_bound_exists_and_is_scaled_only_for_a_run():
    def bounds():
        return [members_of(m)[name] for m, names in BOUNDS.items() for name in names]

    before = bounds()
    with scaled_bounds(draw(0)):
        assert all(now < real for now, real in zip(bounds(), before, strict=True))
    assert bounds() == before
