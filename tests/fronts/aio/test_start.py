"""Starting actors and reading events from asyncio, also when that is cancelled."""

import asyncio
import contextlib
from contextvars import ContextVar

import pytest

from clusterkit import Config, GenServer, aio, call
from clusterkit.errors import ConfigError
from clusterkit.events import EventsLost, ServiceUp

from .running import HERE, Gate, Store, in_thread, in_thread_and_loop, on_asyncio

pytestmark = in_thread_and_loop

trace = ContextVar("trace", default="none")


class Traced(GenServer):
    async def init(self):
        self.at_start = trace.get()

    @call
    async def traces(self):
        return [self.at_start, trace.get()]


async def own_actors(node):
    return {actor.name for actor in (await node.statistics()).actors} - {"command"}


@on_asyncio
async def test_an_actor_is_started_and_stopped():
    async with aio.create_cluster("a", **HERE) as node:
        store = await node.start("store", Store)
        assert await store.call(Store.put, "x", 1) == 1
        await node.stop("store")
        assert await own_actors(node) == set()


@on_asyncio
async def test_init_sees_the_context_of_start_and_no_handler_that_of_a_call():
    async with aio.create_cluster("a", **HERE) as node:
        trace.set("start")
        traced = await node.start("traced", Traced)
        trace.set("call")
        assert await traced.call(Traced.traces) == ["start", "start"]


@on_asyncio
async def test_a_start_that_is_cancelled_leaves_no_actor():
    async with aio.create_cluster("a", **HERE) as node:
        kept = set()
        for n in range(300):
            starting = asyncio.create_task(node.start(f"s{n}", Traced))
            for _ in range(n % 9):
                await asyncio.sleep(0)
            starting.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                kept.add((await starting).name)
        async with asyncio.timeout(30):  # a cancelled start does not await the stop
            while await own_actors(node) != kept:
                await asyncio.sleep(0.001)


@on_asyncio
async def test_events_arrive_and_end_with_the_node():
    async with aio.create_cluster("a", **HERE) as node:
        async with node.events(ServiceUp) as events:
            await node.services.advertise("db")
            assert (await anext(events)).name == "db"
            await node.shutdown()
            assert [event async for event in events] == []


@on_asyncio
async def test_a_cancelled_wait_loses_no_event():
    async with aio.create_cluster("a", **HERE) as node:
        got = []
        async with node.events(ServiceUp) as events:
            for n in range(300):
                waiting = asyncio.create_task(anext(events))
                await node.services.advertise(f"s{n}")
                for _ in range(n % 4):
                    await asyncio.sleep(0)
                waiting.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    got.append((await waiting).name)
            while len(got) < 300:
                got.append((await anext(events)).name)
        assert got == [f"s{n}" for n in range(300)]


@on_asyncio
async def test_a_slow_subscriber_learns_how_many_events_it_lost():
    config = Config(event_buffer=5)
    async with aio.create_cluster("a", **HERE, config=config) as node:
        async with node.events(ServiceUp) as events:
            for n in range(20):
                await node.services.advertise(f"s{n}")
            lost, got = 0, []
            while lost + len(got) < 20:
                event = await anext(events)
                if isinstance(event, EventsLost):
                    lost += event.n
                else:
                    got.append(event.name)
            assert lost > 0
            assert got[-1] == "s19"


@on_asyncio
async def test_hooks_run_in_the_asyncio_loop():
    async with aio.create_cluster("a", **HERE) as node:
        loop, seen = asyncio.get_running_loop(), {}

        def note(kind):
            async def hook(*args):
                seen[kind] = asyncio.get_running_loop(), args

            return hook

        await node.channels.join("news.*", note("channel"))
        await node.services.setup("db", note("service"))
        await node.gossip.on_process(note("ring"))
        await node.services.advertise("db", {"port": 1})
        await node.services.ready()
        assert await node.channels.send("news.today", [1, 2]) == 1
        await node.gossip.update(node.address, 10)
        while len(seen) < 3:
            await asyncio.sleep(0.001)
        assert {where for where, _ in seen.values()} == {loop}
        assert seen["channel"][1][0].value == [1, 2]
        assert seen["service"][1][0].info == {"port": 1}


@in_thread
@on_asyncio
async def test_a_plain_method_does_not_hold_the_loop():
    with Gate() as gate:
        async with aio.create_cluster("a", **HERE, actors={"s": Store(gate)}) as node:
            held = asyncio.create_task(node.call("s", "hold"))
            await asyncio.to_thread(gate.reached.wait)
            asking = asyncio.create_task(node.members.alive())
            await asyncio.sleep(0)  # the loop runs, although the node's thread is held
            assert not asking.done()
            assert node.name == "a"
            assert node.gossip.ring.nodes()[0].id == "a"
            gate.__exit__()
            assert await asking == ("a",)
            await held


@on_asyncio
async def test_an_invalid_option_raises_at_the_start():
    with pytest.raises(ConfigError, match="cookie"):
        async with aio.create_cluster("a", port=0, cookie=""):
            pass
