"""Entities that no host can take come under the law of casts, and keep their values."""

from __future__ import annotations

from contextlib import AsyncExitStack, suppress
from itertools import count

import pytest
import trio

from clusterkit import Entity, GenServer, call, cast, create_client, later
from clusterkit.errors import ClusterError, NodeDown
from tests.promises import Promise

from .scenes import once, relay, sink, until


def meter(seconds=0.0, *, concurrent=False, to=None):
    class Meter(Entity):
        readings = ()

        def dump(self):
            return self.readings

        def load(self, value):
            self.readings = tuple(value)

        @cast(concurrent=concurrent)
        async def put(self, n):
            await trio.sleep(seconds)
            self.readings += (n,)
            if to:
                await self.node.cast(to, "put", n)

        @cast(concurrent=concurrent)
        async def hang(self):
            await trio.sleep_forever()

        @call
        async def add(self, n):
            self.readings += (n,)

        @call
        async def read(self):
            return self.readings

    return Meter


async def start_hosts(sim, names, kind, **options):
    web = await sim.start("web", disk=True)
    options = {"entities": {"meter": kind}, "store": "db", "disk": True, **options}
    for name in names:
        await sim.start(name, seeds=[web.address], **options)
    await sim.converged()
    await trio.sleep(2)
    return web


async def restart_together(sim, names, gap=0.01):
    async with trio.open_nursery() as nursery:
        for name in names:
            nursery.start_soon(sim.stop, name)
            await trio.sleep(gap)
    await trio.sleep(1)
    for name in names:
        await sim.restart(name)


async def readings_of(web, keys):
    return [
        n for key in keys for n in await web.call(f"meter/{key}", "read", timeout=60)
    ]


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("gap", [0.01, 0.0, 0.3])
@once
async def test_hosts_that_end_together_lose_no_cast_and_no_change(sim, gap):
    web = await start_hosts(sim, "abc", meter(0.05))
    for n in range(240):
        await web.cast(f"meter/{n % 12}", "put", n)
    await trio.sleep(0.25)
    await restart_together(sim, "abc", gap)
    await trio.sleep(10)
    assert sorted(await readings_of(web, range(12))) == list(range(240))


@Promise("cast-is-handled")
@pytest.mark.parametrize("next_host", ["b", "new", "sender", "client"])
@pytest.mark.parametrize("disk", [True, False])
@once
async def test_returned_casts_go_to_the_next_owner_of_their_key(sim, next_host, disk):
    kind = meter(0.5)
    hosting = {"entities": {"meter": kind}, "store": "db", "disk": disk}
    sender = web = await sim.start("web", **(hosting if next_host == "sender" else {}))
    web.set_online(False)
    for name in "ab":
        await sim.start(name, seeds=[web.address], **hosting)
    await trio.sleep(3)
    async with AsyncExitStack() as stack:
        if next_host == "client":
            options = {"cookie": "simulated", "platform": sim.platform("client")}
            client = create_client("client", nodes=[web.address], **options)
            sender = await stack.enter_async_context(client)
        for n in range(120):
            await sender.cast(f"meter/{n % 4}", "put", n)
        await trio.sleep(0.1)
        async with trio.open_nursery() as nursery:
            for name in "ab":
                nursery.start_soon(sim.stop, name)
        await trio.sleep(0.1)  # for their last frames
        if next_host == "sender":
            web.set_online(True)
        elif next_host == "b":
            await sim.restart("b")
        else:
            await sim.start("c", seeds=[web.address], **hosting)
        for key in range(4):
            await sender.cast(f"meter/{key}", "put", 120 + key)
        for key in range(4):
            assert await readings_of(sender, [key]) == list(range(key, 124, 4))


@Promise("shutdown-loses-no-work")
@once
async def test_a_host_beside_an_offline_one_finishes_its_work_itself(sim):
    kinds = {"meter": meter(0.02, to="total/all"), "total": meter()}
    web = await start_hosts(sim, "ab", None, entities=kinds)
    sim.nodes["a"].set_online(False)
    await trio.sleep(3)
    for n in range(40):
        await web.cast(f"meter/{n % 4}", "put", n)
    await trio.sleep(0.05)
    await restart_together(sim, "b")
    assert sorted(await readings_of(web, range(4))) == list(range(40))
    assert sorted(await web.call("total/all", "read")) == list(range(40))


@Promise("shutdown-loses-no-work")
@once
async def test_hosts_that_end_together_under_a_client_keep_each_answer(sim, caplog):
    class Closer(GenServer):
        async def terminate(self, _):
            await trio.sleep(0.5)
            for key in range(12):
                await self.node.call(f"meter/{key}", "add", n := next(numbers))
                answered.append(n)

    async def load(client, key):
        while True:
            with suppress(ClusterError):
                await client.call(f"meter/{key}", "add", n := next(numbers))
                answered.append(n)
            await trio.sleep(0.05)

    answered, numbers = [], count()
    actors = {"sink": sink(done := [], 0.1), "closer": Closer}
    web = await start_hosts(sim, "abc", meter(), actors=actors)
    options = {"cookie": "simulated", "platform": sim.platform("client")}
    nodes = [sim.nodes[name].address for name in "abc"]
    async with (
        create_client("client", nodes=nodes, **options) as client,
        trio.open_nursery() as nursery,
    ):
        for key in range(12):
            nursery.start_soon(load, client, key)
        await trio.sleep(0.5)
        for n, name in enumerate("a" * 10 + "b" * 20 + "c" * 20):
            await client.cast(f"sink@{name}", "put", n)
        began = sim.now
        await restart_together(sim, "abc")
        assert sim.now - began < 5.5
        nursery.cancel_scope.cancel()
    assert len(done) == 50
    assert set(answered) <= set(await readings_of(web, range(12)))
    assert "_lost" not in caplog.text


@Promise("cast-is-handled")
@pytest.mark.parametrize("concurrent", [False, 2])
@once
async def test_the_only_host_returns_what_it_has_no_time_for(sim, concurrent):
    web = await start_hosts(sim, "a", meter(0.5, concurrent=concurrent))
    for n in range(50):
        await web.cast("meter/k", "put", n)
    await trio.sleep(0.25)
    await restart_together(sim, "a")
    await trio.sleep(30)
    assert sorted(await readings_of(web, "k")) == list(range(50))


@once
async def test_a_local_backlog_that_is_too_long_costs_no_handled_change(sim):
    web = await start_hosts(sim, "a", meter(0.1))
    a = sim.nodes["a"]
    for n in range(300):
        await a.cast("meter/k", "put", n)
    await restart_together(sim, "a")
    lost = a.statistics().dropped["actor_ended"]
    assert await readings_of(web, "k") == list(range(300 - lost))


@Promise("shutdown-loses-no-work")
@once
async def test_entities_finish_before_the_actors_that_they_cast_to(sim):
    actors = {"sink": sink(done := []), "relay": relay("meter/k")}
    web = await start_hosts(sim, "a", meter(0.2, to="sink"), actors=actors)
    for n in range(30):
        await web.cast("relay@a", "put", n)
    await trio.sleep(0.01)
    await sim.stop("a")
    assert done == list(range(30))


@Promise("shutdown-loses-no-work")
@once
async def test_a_terminate_may_cast_to_an_entity_of_the_only_host(sim):
    class Closer(GenServer):
        async def terminate(self, _):
            await self.node.cast("meter/k", "put", 1)

    web = await start_hosts(sim, "a", meter(1), actors={"closer": Closer})
    await restart_together(sim, "a")
    assert await readings_of(web, "k") == [1]


@Promise("shutdown-loses-no-work")
@once
async def test_an_entity_gets_the_timer_for_an_answer_that_it_has_promised(sim):
    class Slow(meter()):
        @call
        async def ask(self):
            self.send_after(0.1, self.caller)
            return later()

        async def handle_info(self, caller):
            caller.reply(None)

    class Asker(GenServer):
        @cast
        async def put(self, n):
            await self.node.call("meter/k", "ask", timeout=1)
            done.append(n)

    done = []
    web = await start_hosts(sim, "a", Slow, actors={"asker": Asker})
    for n in range(20):
        await web.cast("asker@a", "put", n)
    await trio.sleep(0.01)
    await sim.stop("a")
    assert done == list(range(20))


@Promise("terminate-despite-hang")
@pytest.mark.parametrize("names", ["a", "ab"])
@pytest.mark.parametrize("concurrent", [False, True])
@once
async def test_an_entity_that_hangs_delays_no_terminate_and_no_save(
    sim, names, concurrent
):
    class Closer(GenServer):
        async def terminate(self, _):
            ended.append(sim.now)

    ended = []
    kind = meter(concurrent=concurrent)
    web = await start_hosts(sim, names, kind, actors={"closer": Closer})
    hanging, other, *_ = (k for k in range(99) if web.owner(f"meter/{k}").id == "a")
    await web.cast(f"meter/{hanging}", "hang")
    await web.cast(f"meter/{hanging}", "put", 0)
    await web.cast(f"meter/{other}", "put", 1)
    await trio.sleep(0.01)
    began = sim.now
    await restart_together(sim, "a")
    await until(lambda: ended)
    assert ended[0] - began < 10
    await trio.sleep(2)
    assert await readings_of(web, [hanging, other]) == [0, 1]


@Promise("cast-is-handled")
@once
async def test_an_entity_that_crashes_in_a_shutdown_returns_its_casts(sim):
    class Order(Entity):
        @cast
        async def put(self, n):
            await trio.sleep(0.1)
            await self.node.cast("meter/k", "put", n)

    web = await start_hosts(sim, "b", meter())
    await sim.start("a", seeds=[web.address], entities={"order": Order}, disk=True)
    await trio.sleep(2)
    for n in range(30):
        await web.cast("order/k", "put", n)
    await restart_together(sim, "ba")
    await trio.sleep(10)
    assert len(await readings_of(web, "k")) >= 29


@Promise("terminate-in-time")
@once
async def test_a_given_timeout_leaves_a_move_time_for_terminate(sim):
    class Slow(meter(concurrent=True)):
        async def terminate(self, _):
            await trio.sleep(2.3)

    web = await start_hosts(sim, "ab", Slow, store=None)
    key = next(k for k in range(99) if web.owner(f"meter/{k}").id == "a")
    await web.call(f"meter/{key}", "add", 1)
    await web.cast(f"meter/{key}", "hang")
    await trio.sleep(0.1)
    await sim.nodes["a"].shutdown()
    assert await readings_of(web, [key]) == [1]


@Promise("shutdown-loses-no-work")
@once
async def test_a_concurrent_cast_finishes_if_the_next_host_ends_too(sim):
    web = await start_hosts(sim, "ab", meter(3, concurrent=True))
    for key in range(6):
        await web.cast(f"meter/{key}", "put", key)
    await trio.sleep(0.5)
    await restart_together(sim, "ab")
    assert await readings_of(web, range(6)) == list(range(6))


@Promise("cast-is-handled")
@pytest.mark.parametrize("count", [10, 80])
@pytest.mark.parametrize("pause", [0.3, 0.4, 0.5, 0.6, 0.7])
@once
async def test_casts_that_the_previous_host_refuses_go_back(sim, pause, count):
    class Waiting(meter()):
        @call(concurrent=True)
        async def wait(self):
            await trio.sleep(6)

    async def restart():
        await trio.sleep(pause)
        await restart_together(sim, "b")

    web, accepted = await start_hosts(sim, "ab", Waiting), []
    key = next(k for k in range(99) if web.owner(f"meter/{k}").id == "a")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: web.call(f"meter/{key}", "wait", timeout=7))
        await trio.sleep(1)
        sim.nodes["a"].set_online(False)
        nursery.start_soon(restart)
        for n in range(count):
            await trio.sleep(0.05)
            with suppress(NodeDown):  # no host is online during the restart
                await web.cast(f"meter/{key}", "put", n)
                accepted.append(n)
    assert len(accepted) >= count - 1
    assert await readings_of(web, [key]) == accepted
