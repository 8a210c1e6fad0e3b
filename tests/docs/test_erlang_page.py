"""What "Differences from Erlang" advises for a port does work."""

from contextlib import suppress

import pytest
import trio

from clusterkit import GenServer, Rejected, Supervisor, call, cast, later
from clusterkit.errors import ActorDown, ClusterError, RemoteFault
from clusterkit.testing import simulated
from tests.core.clients.counters import client_of

once = simulated(seeds=[0])


class Pool(GenServer):
    def init(self):
        self.put, self.free = trio.open_memory_channel(1)
        self.waits = {}

    @call(concurrent=True)
    async def take(self):
        peer, scope = self.caller.node, trio.CancelScope()
        monitor = self.monitor_node(peer) if peer in self.node.ring else 0
        self.waits[monitor] = scope
        try:
            with scope:
                async for worker in self.free:
                    return worker
        finally:
            self.waits.pop(monitor, None)
            self.demonitor(monitor)
        raise Rejected("closed")

    def handle_info(self, down):
        if scope := self.waits.get(down.monitor):
            scope.cancel()

    @call
    def give_last(self):
        self.put.send_nowait("worker")
        self.put.close()


@once
async def test_a_concurrent_handler_refuses_and_forgets_callers_that_have_gone(sim):
    async def take(node, seconds):
        with suppress(ClusterError):
            await node.ref(Pool, "pool", at="a").within(seconds).call(Pool.take)

    a = await sim.start("a", actors={"pool": Pool})
    b, c = [await sim.start(name, seeds=[a.address]) for name in "bc"]
    await trio.sleep(5)
    async with trio.open_nursery() as nursery:
        await take(b, 1)
        nursery.start_soon(take, c, 600)
        await trio.sleep(1)
        await sim.crash("c")
        await trio.sleep(30)
    await a.call("pool", "give_last")
    assert await b.call("pool@a", "take") == "worker"
    with pytest.raises(Rejected, match="closed"):
        await b.call("pool@a", "take")


@once
async def test_a_client_may_wait_in_the_pool_until_it_is_cut_off(sim):
    async def take(client):
        with suppress(ClusterError):
            got.append(
                await client.ref(Pool, "pool", at="a").within(600).call(Pool.take)
            )

    got, a = [], await sim.start("a", actors={"pool": Pool})
    async with client_of(sim, "a", "lost") as lost, client_of(sim, "a") as patient:
        async with trio.open_nursery() as nursery:
            for client in lost, patient:
                nursery.start_soon(take, client)
                await trio.sleep(1)
            sim.partition(["lost"])
            await trio.sleep(60)
            await a.call("pool", "give_last")
    assert got == ["worker"]


@once
async def test_the_actors_of_a_node_subscribe_to_one_channel(sim):
    class Guest(GenServer):
        def init(self):
            self.node.channels.subscribe("room.lobby", self.hear)

        @cast
        def hear(self, text):
            heard.append(self.name)

    heard, node = [], await sim.start("a")
    for name in "ann", "bob":
        await node.start(name, Guest)
    await node.channels.send("room.lobby", "hello")
    await trio.sleep(1)
    assert sorted(heard) == ["ann", "bob"]


class Cart(GenServer):
    def __init__(self, items):
        self.items = items

    @call
    def add(self, item):
        self.items.append(item)
        return [item.upper() for item in self.items]


@pytest.mark.parametrize("strategy", ["one_for_all", "rest_for_one"])
@once
async def test_a_call_fails_while_its_actor_waits_for_a_sibling_to_stop(sim, strategy):
    class Slow(GenServer):
        async def terminate(self, reason):
            await trio.sleep(1)

    class Shop(Supervisor):
        async def init(self):
            await self.start_child("cart", lambda: Cart([]))
            await self.start_child("slow", Slow)

    Shop.strategy = strategy
    node = await sim.start("a", actors={"shop": Shop})
    with pytest.raises(RemoteFault):
        await node.call("cart", "add", None)
    with pytest.raises(ActorDown):
        await node.call("cart", "add", "tea")
    await trio.sleep(2)
    assert await node.call("cart", "add", "tea") == ["TEA"]


@once
async def test_a_restart_gets_the_same_argument_objects(sim):
    node = await sim.start("a")
    cart = await node.start("cart", Cart, items := [])
    for item in None, "tea":
        with pytest.raises(RemoteFault):
            await cart.call(Cart.add, item)
    assert items == [None, "tea"]


@once
async def test_a_deferred_call_cannot_be_refused_and_the_error_says_how(sim):
    class Desk(GenServer):
        @call
        def ask(self):
            self.caller.reply(Rejected("closed"))
            return later()

    node = await sim.start("a", actors={"desk": Desk})
    with pytest.raises(ClusterError, match="to refuse a call, raise it in the handler"):
        await node.call("desk", "ask")
