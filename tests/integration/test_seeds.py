"""Seeds of nodes over real TCP."""

from __future__ import annotations

from clusterkit import create_cluster
from clusterkit.cli.demo.tour import free_ports
from tests.waiting import until


async def test_a_node_ignores_itself_among_its_seeds_however_they_write_its_address(
    caplog,
):
    [port] = free_ports(1)
    seeds = [f"a@localhost:{port}"]
    async with create_cluster("a", port=port, cookie="monster", seeds=seeds) as node:
        await until(lambda: not node.gossip.seeking)
    assert "seed_not_met" not in caplog.text
