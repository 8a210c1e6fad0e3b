"""Incarnations: clocks that were set back, and old processes that wake up."""

from __future__ import annotations

from contextlib import asynccontextmanager
from dataclasses import replace
from random import Random

import pytest
import trio

from clusterkit import Config, create_cluster
from clusterkit.errors import NameTaken, NodeDown
from clusterkit.testing import MemoryNetwork
from tests.unit.nodes import abandon, platform_on, virtual
from tests.unit.servers import Sink
from tests.waiting import until

HOUR = 3600.0


@asynccontextmanager
async def life(network, host, off=0.0, *, name=None, **options):
    """Run a node on a machine whose clock is `off` seconds wrong."""
    platform = platform_on(network, host)
    platform = replace(
        platform, wall_clock=lambda: 1_700_000_000.0 + trio.current_time() + off
    )
    options = {"cookie": "test", "config": Config()} | options
    async with create_cluster(
        name or host, host, 7022, platform=platform, **options
    ) as node:
        yield node


async def run_once(network, peer, host="b", off=0.0):
    """Run a node that connects to `peer`, and crash it; return its incarnation."""
    async with life(network, host, off) as node:
        await node.kernel.connect(peer.address)
        network.crash(host)
        abandon(node)
        return node.incarnation


@virtual
async def test_a_clock_set_back_is_corrected_although_there_are_other_links():
    network = MemoryNetwork(Random(0))
    async with (
        life(network, "a", actors={"sink": Sink}) as a,
        life(network, "c", actors={"sink": Sink}) as c,
    ):
        first = await run_once(network, a)
        async with life(network, "b", -HOUR, actors={"sink": Sink}) as b:
            await b.kernel.connect(c.address)
            await b.kernel.connect(a.address)
            assert b.incarnation == first + 1
            await until(lambda: c.kernel.is_connected("b"))
            for round_ in range(3):
                for sender, receiver in ((b, "sink@c"), (b, "sink@a"), (c, "sink@b")):
                    await sender.cast(receiver, "put", round_)
                await trio.sleep(1)
                network.cut("b", "c")
            await trio.sleep(1)
            for receiver in ("sink@c", "sink@a", "sink"):
                assert await b.call(receiver, "read") == [0, 1, 2]
            assert c.kernel.latest_incarnation("b") == first + 1


@virtual
async def test_messages_queued_while_the_incarnation_is_raised_arrive_once():
    network = MemoryNetwork(Random(0))
    async with life(network, "a") as a, life(network, "c", actors={"sink": Sink}) as c:
        await run_once(network, a)
        async with life(network, "b", -HOUR) as b:
            await b.kernel.connect(c.address)
            network.partition({"b", "a"}, {"c"})
            await trio.sleep(0.5)
            await b.kernel.connect(a.address)
            for i in range(5):
                await b.cast("sink@c", "put", i)
            network.heal()
            await trio.sleep(10)
            assert await b.call("sink@c", "read") == [0, 1, 2, 3, 4]


@virtual
async def test_a_node_that_dials_nobody_learns_that_its_clock_was_set_back():
    network = MemoryNetwork(Random(0))
    async with life(network, "a") as a:
        first = await run_once(network, a)
        async with life(network, "b", -HOUR) as b:
            await a.kernel.connect(b.address)
            assert b.incarnation == first + 1
            assert await a.ping("b") == "pong"
        assert a.statistics().rejected == {}


async def live_and_hang(network, peer, task_status):
    async with life(network, "old", name="b") as b:
        await b.kernel.connect(peer.address)
        await trio.sleep(1)
        network.partition({"old"})
        task_status.started(b)
        await trio.sleep_forever()


@asynccontextmanager
async def old_process(network, peer):
    """Run `b` on another machine, where it hangs as soon as it has met its peer.

    At the end of the block `b` has to end, since another process has its name.
    """

    async def run(task_status):
        with pytest.raises(NameTaken, match="a knows a later process of the name b"):
            await live_and_hang(network, peer, task_status)
        ended.set()

    ended = trio.Event()
    async with trio.open_nursery() as nursery:
        b = await nursery.start(lambda task_status: run(task_status))
        await trio.sleep(10)
        yield b, ended


@virtual
async def test_an_old_process_that_wakes_beside_its_successor_ends():
    network = MemoryNetwork(Random(0))
    async with (
        life(network, "a") as a,
        old_process(network, a) as (_, ended),
        life(network, "new", name="b") as successor,
    ):
        await successor.kernel.connect(a.address)
        network.heal()
        await ended.wait()
        assert a.kernel.links()[0].address == "new:7022"
        assert await a.ping("b") == "pong"


@virtual
async def test_an_old_process_that_wakes_after_its_successor_ended_ends():
    network = MemoryNetwork(Random(0))
    async with life(network, "a") as a, old_process(network, a):
        await run_once(network, a, "b")
        network.heal()


@virtual
async def test_an_old_process_that_shuts_down_finishes_its_work():
    """Its successor may start at the same address as soon as the port is free."""

    class Slow(Sink):
        async def terminate(self, reason):
            await trio.sleep(3)
            await self.node.cast("sink@c", "put", "the end")

    network = MemoryNetwork(Random(0))
    async with (
        life(network, "a") as a,
        life(network, "c", actors={"sink": Sink}) as c,
    ):
        async with life(network, "b", actors={"slow": Slow}) as old:
            for peer in (a, c):
                await old.kernel.connect(peer.address)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(old.shutdown)
                await trio.sleep(1)
                async with life(network, "b") as new:
                    await new.kernel.connect(a.address)
                    await old.cast("sink@a", "put", 1)
                    await until(lambda: old._ending.over)
        assert await c.call("sink", "read") == ["the end"]


@virtual
async def test_an_old_process_that_is_dialled_by_a_restarted_peer_ends():
    """The peer knows of the successor only from its ring."""
    network = MemoryNetwork(Random(0))
    async with life(network, "a") as a, old_process(network, a) as (old, ended):
        network.crash("a")
        abandon(a)
        network.heal()
        network.wall("old", "a")
        async with life(network, "a") as again:
            later = old.incarnation + 1
            again.kernel.remembered_incarnation = {"b": later}.__getitem__
            with pytest.raises(NodeDown):  # the old process ends while it is dialled
                await again.kernel.connect(old.address)
            await ended.wait()


@virtual
async def test_a_refusal_for_the_name_does_not_end_a_node_with_other_links():
    """Two processes of a name began on two sides of a partition."""
    network = MemoryNetwork(Random(0))
    async with (
        life(network, "a") as a,
        life(network, "c") as c,
        life(network, "one", name="b") as one,
        life(network, "two", 5.0, name="b") as two,
    ):
        await one.kernel.connect(a.address)
        await two.kernel.connect(c.address)
        with pytest.raises(NameTaken, match="another live node is called b"):
            await one.kernel.connect(c.address)
        with pytest.raises(NameTaken, match="another live node is called b"):
            await two.kernel.connect(a.address)
        assert await one.ping("a") == await two.ping("c") == "pong"


@virtual
async def test_a_new_node_ends_if_its_name_is_in_use():
    """No program has asked it to connect: a state file may have named its peers."""
    network = MemoryNetwork(Random(0))

    async def run_second(peer):
        async with life(network, "two", 5.0, name="b") as second:
            second.kernel.set_address(peer.info)
            second.kernel.link_to("a").pinned = True
            second.kernel.link_to("a").ensure_dialling()
            await trio.sleep(60)

    async with life(network, "a") as a, life(network, "one", name="b") as b:
        await b.kernel.connect(a.address)
        with pytest.raises(NameTaken, match="another live node is called b"):
            await run_second(a)
        assert await a.ping("b") == "pong"
