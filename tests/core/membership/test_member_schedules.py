"""Members under random schedules of faults and commands."""

from __future__ import annotations

from clusterkit.testing.sim import simulate

from .member_world import MemberWorld


def test_all_members_agree_after_random_schedules(sim_seed):
    async def main(sim):
        await MemberWorld(sim).run()

    simulate(main, seed=sim_seed)
