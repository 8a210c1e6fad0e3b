"""An actor that uses the other event loop learns which base class it needs."""

from __future__ import annotations

import asyncio
import threading
from functools import partial

import pytest
import trio
import trio.lowlevel

import clusterkit
from clusterkit import aio, call, stream
from clusterkit.errors import RemoteFault
from clusterkit.runtime.process.crash_hints import hint_for
from clusterkit.testing import simulate


async def awaits_a_future():
    await asyncio.get_running_loop().create_future()


async def awaits_a_held_lock():
    lock = asyncio.Lock()
    async with lock, lock:
        pass


async def awaits_a_thread():
    over = threading.Event()
    try:
        await asyncio.to_thread(over.wait)
    finally:
        over.set()


async def enters(manager):
    async with manager():
        pass


async def creates_a_task():
    sleep = asyncio.sleep(0)
    try:
        task = asyncio.create_task(sleep)
    except RuntimeError:
        sleep.close()
        raise
    await task


async def is_wrapped_by_a_library(mistake):
    try:
        await mistake()
    except Exception as error:
        raise ExceptionGroup("failed", [OSError("wrapped")]) from error


async def cancel_scope():
    with trio.move_on_after(1):
        await asyncio.sleep(0)


async def sleeps_on_trio(seconds):
    await trio.sleep(seconds)  # a simulation replaces the function


OF_ASYNCIO = {
    "sleep": partial(asyncio.sleep, 0.001),
    "sleep(0)": partial(asyncio.sleep, 0),
    "future": awaits_a_future,
    "lock": awaits_a_held_lock,
    "timeout": partial(enters, partial(asyncio.timeout, 1)),
    "group": partial(enters, asyncio.TaskGroup),
    "task": creates_a_task,
    "thread": awaits_a_thread,
    "library": partial(is_wrapped_by_a_library, partial(asyncio.sleep, 0)),
}
OF_TRIO = {
    "sleep": partial(sleeps_on_trio, 0.001),
    "sleep(0)": partial(sleeps_on_trio, 0),
    "event": lambda: trio.Event().wait(),
    "lock": partial(enters, trio.Lock),
    "scope": cancel_scope,
    "nursery": partial(enters, trio.open_nursery),
    "thread": partial(trio.to_thread.run_sync, int),
    "library": partial(is_wrapped_by_a_library, trio.lowlevel.checkpoint),
}


class Mistaken:
    """Makes a mistake in the method that its key, or its first argument, names."""

    def __init__(self, place=None, mistake=None):
        self.place, self.mistake = place, mistake

    async def at(self, place):
        if place == self.place:
            await self.mistake()

    async def init(self):
        await self.at("init")

    async def terminate(self, reason):
        await self.at("terminate")

    @call
    async def serial(self):
        await self.at("serial")

    @call(concurrent=True)
    async def beside(self):
        await self.at("beside")

    @stream
    async def flow(self, stream):
        await self.at("flow")


class OnTrio(Mistaken, clusterkit.GenServer):
    restart = "temporary"


class OnAsyncio(Mistaken, aio.GenServer):
    restart = "temporary"


class EntityOnTrio(Mistaken, clusterkit.Entity):
    pass


class EntityOnAsyncio(Mistaken, aio.Entity):
    pass


async def error_of(node, cls, place, mistake):
    """Return what the user of an actor reads about its mistake."""
    try:
        ref = await node.start(None, cls, place, mistake)
        if place == "flow":
            async with ref.stream(cls.flow) as flow:
                await flow.collect()
        else:
            await ref.call(getattr(cls, place))
    except Exception as error:
        return "\n".join([str(error), *getattr(error, "__notes__", ())])
    return "no error"


def on_trio(test, **options):
    async def main():
        async with clusterkit.create_cluster(
            "a", port=0, cookie="t", **options
        ) as node:
            await test(node)

    trio.run(main)


def on_asyncio(run_in, test, **options):
    async def main():
        options.update(port=0, cookie="t", run_in=run_in)
        async with aio.create_cluster("a", **options) as node:
            await test(node)

    asyncio.run(main())


def in_simulation(test, **options):
    async def main(sim):
        await test(await sim.start("a", **options))

    simulate(main)


HOSTS = {
    "trio": on_trio,
    "thread": partial(on_asyncio, "thread"),
    "guest": partial(on_asyncio, "loop"),
    "simulation": in_simulation,
}
CASES = [
    *[(host, OnTrio, OF_ASYNCIO, "derive it from aio.{}") for host in HOSTS],
    *[(host, OnAsyncio, OF_TRIO, "from clusterkit.{}") for host in list(HOSTS)[2:]],
]
cases = pytest.mark.parametrize(
    ("host", "cls", "mistakes", "remedy"),
    CASES,
    ids=[f"{cls.__name__} in {host}" for host, cls, *_ in CASES],
)


@cases
def test_each_mistake_names_the_base_class(host, cls, mistakes, remedy, caplog):
    remedy = remedy.format("GenServer")

    async def test(node):
        for name, mistake in mistakes.items():
            text = await error_of(node, cls, "serial", mistake)
            assert text.count(remedy) == 1, name
        for place in ("init", "beside", "flow"):
            text = await error_of(node, cls, place, mistakes["sleep"])
            assert text.count(remedy) == 1, place
        await node.start("last", cls, "terminate", mistakes["sleep"])
        caplog.clear()
        await node.stop("last")
        assert remedy in caplog.text

    HOSTS[host](test)


@cases
def test_an_entity_is_told_the_base_class_of_entities(host, cls, mistakes, remedy):
    entity = EntityOnTrio if cls is OnTrio else EntityOnAsyncio
    places = ("init", "serial")

    async def test(node):
        for place in places:
            with pytest.raises(RemoteFault, match=remedy.format("Entity")):
                await node.ref(entity, place, key="k").call(entity.serial)

    kinds = {place: partial(entity, place, mistakes["sleep"]) for place in places}
    HOSTS[host](test, entities=kinds)


def test_a_constructor_is_told_too():
    class Eager(clusterkit.GenServer):
        def __init__(self):
            self.loop = asyncio.get_running_loop()

    with pytest.raises(RuntimeError) as error:
        in_simulation(None, actors={"eager": Eager})
    assert sum("aio.GenServer" in note for note in error.value.__notes__) == 1


def test_the_right_base_class_is_not_blamed():
    async def test(node):
        in_a_thread = partial(asyncio.to_thread, asyncio.get_running_loop)
        text = await error_of(node, OnAsyncio, "serial", in_a_thread)
        assert text.endswith("no running event loop")

        other = await node.start("other", OnTrio, "serial", OF_ASYNCIO["sleep"])
        text = await error_of(node, OnTrio, "serial", lambda: other.call(OnTrio.serial))
        assert text.count("aio.GenServer") == 1

    in_simulation(test)


@pytest.mark.parametrize(
    ("front", "text", "remedy"),
    [
        (clusterkit, "no running event loop", "from aio.DurableEntity"),
        (aio, "must be called from async context", "from clusterkit.DurableEntity"),
    ],
)
def test_a_durable_entity_is_told_a_durable_base_class(front, text, remedy):
    class Account(front.DurableEntity[int]):
        pass

    assert remedy in hint_for(RuntimeError(text), Account)
