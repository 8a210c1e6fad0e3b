"""Real nodes keep the rules of the ring under random schedules."""

from __future__ import annotations

import pytest

from clusterkit.testing.sim import simulate

from .ring_judges import AgreementJudge, WriteJudge
from .ring_world import PartialWorld, World


def test_the_nodes_agree_after_random_commands_and_faults(sim_seed):
    async def main(sim):
        await World(sim, AgreementJudge).run()

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("number", range(3))
def test_random_commands_and_faults_lose_no_write_and_no_link(number):
    async def main(sim):
        world = World(sim, WriteJudge)
        await world.run()
        assert not world.missing_links()

    simulate(main, seed=number)


def test_a_partial_mesh_agrees_and_its_healthy_members_stay_alive(sim_seed):
    async def main(sim):
        await PartialWorld(sim, AgreementJudge).run()

    simulate(main, seed=sim_seed)
