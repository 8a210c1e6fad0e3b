"""The table of takeovers, for one seed. Its times are virtual."""

import pytest

from clusterkit.testing import simulated
from tests.bench.takeovers import takeover


@pytest.mark.parametrize(("roster", "seconds"), [(True, 5.6), (False, 0)])
@simulated(seeds=[0])
async def test_only_the_roster_delays_the_successor_of_a_lone_host(
    sim, roster, seconds
):
    assert await takeover("a lone host", roster, sim) == pytest.approx(seconds, abs=0.2)
