"""Healthy hosts keep their durable tasks, whatever happens to other members."""

import pytest

from clusterkit.testing import simulate

from .host_world import HostWorld


@pytest.mark.parametrize("mesh", ["full", "partial"])
def test_only_crashes_and_lost_hosts_use_up_attempts(sim_seed, mesh):
    async def main(sim):
        await HostWorld(sim, is_partial=mesh == "partial").run()

    simulate(main, seed=sim_seed, limit=10_000)
