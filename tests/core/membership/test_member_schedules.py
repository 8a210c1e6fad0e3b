"""Members under random schedules of faults and commands."""

from __future__ import annotations

from clusterkit.testing.sim import simulate

from .member_world import MemberWorld, PartialMemberWorld


def test_all_members_agree_after_random_schedules(sim_seed):
    async def main(sim):
        await MemberWorld(sim).run()

    simulate(main, seed=sim_seed)


def test_healthy_members_of_a_partial_mesh_stay_alive(sim_seed):
    async def main(sim):
        await PartialMemberWorld(sim).run()

    simulate(main, seed=sim_seed)
