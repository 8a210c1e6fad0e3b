"""Busy and idle clients go on through random deploys, crashes and new addresses."""

from __future__ import annotations

import pytest

from clusterkit.testing.sim import simulate
from tests.marks import some_long

from .client_world import ClientSchedule, ClientWorld
from .rejoin_run import report

EACH = 6
"""Schedules for each seed."""


@pytest.mark.full_cases
@pytest.mark.parametrize("number", some_long(range(EACH), *range(1, EACH)))
def test_clients_reach_every_host_again_after_random_faults(sim_seed, number):
    schedule = ClientSchedule.draw(sim_seed * EACH + number)

    async def main(sim):
        world = ClientWorld(sim, schedule)
        faults = await world.run()
        assert not faults, report(schedule, faults, world.story)

    simulate(main, seed=schedule.seed)
