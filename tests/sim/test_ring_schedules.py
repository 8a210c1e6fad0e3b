"""Real nodes keep the rules of the ring under random schedules."""

from __future__ import annotations

import pytest

from clusterkit.testing.sim import simulate

from .ring_world import World


@pytest.mark.long
def test_random_commands_and_faults_break_no_rule_of_the_ring(sim_seed):
    async def main(sim):
        await World(sim).run()

    simulate(main, seed=sim_seed)
