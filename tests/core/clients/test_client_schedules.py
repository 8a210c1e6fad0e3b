"""Busy and idle clients go on through random deploys, crashes and new addresses."""

from __future__ import annotations

import pytest

from clusterkit.testing.sim import simulate
from tests.core.discovery.rejoin_run import report
from tests.promises import judge

from .client_world import PROMISES, ClientSchedule, ClientWorld

EACH = 6
"""Schedules for each seed."""


@pytest.mark.parametrize("number", range(EACH))
def test_clients_reach_every_host_again_after_random_faults(sim_seed, number):
    schedule = ClientSchedule.draw(sim_seed * EACH + number)

    async def main(sim):
        world = ClientWorld(sim, schedule)
        faults = await world.run()
        judge(faults, PROMISES, report(schedule, [], world.story))

    simulate(main, seed=schedule.seed)
