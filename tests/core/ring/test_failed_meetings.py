"""After a failed meeting the node keeps no link, unless messages are queued for it."""

from __future__ import annotations

from random import Random

import pytest
import trio

from clusterkit.errors import NodeDown, NodeUnknown, WrongRing
from clusterkit.testing import MemoryNetwork
from tests.unit.nodes import alone, on_network, virtual


def links(node):
    return {link.peer: link for link in node.kernel.links()}


@virtual
async def test_a_node_that_was_not_met_is_forgotten():
    async with alone() as a:
        with pytest.raises(NodeDown):
            await a.meet("ghost@a:7999", timeout=3.0)
        assert links(a) == {}
        with pytest.raises(NodeUnknown):
            await a.cast("x@ghost", "y")


@virtual
async def test_a_failed_meeting_keeps_queued_messages():
    async with alone(config={"drain_timeout": 0.1}) as a:
        await a.cast("x@ghost@a:7999", "y")
        with pytest.raises(NodeDown):
            await a.meet("ghost@a:7999", timeout=3.0)
        assert links(a)["ghost"].outbox == 1
        await a.cast("x@ghost", "y")
        assert links(a)["ghost"].outbox == 2


@virtual
async def test_a_member_that_is_down_is_remembered():
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a", config={"drain_timeout": 0.1}) as a:
        await a.gossip.insert("ghost@a:7999")
        assert not await a.meet("ghost@a:7999")
        await a.cast("x@ghost", "y")
        assert links(a)["ghost"].outbox >= 1


@virtual
async def test_a_refused_meeting_leaves_no_link():
    network = MemoryNetwork(Random(0))
    async with (
        on_network(network, "a") as a,
        on_network(network, "b", ring="blue") as b,
    ):
        with pytest.raises(WrongRing):
            await b.meet(a.address)
        await trio.testing.wait_all_tasks_blocked()
        assert links(a) == {}
        assert links(b) == {}
