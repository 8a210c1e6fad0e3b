"""Nurseries and cancel scopes that outlive the method which opened them."""

from __future__ import annotations

import asyncio  # noqa: TID251 - for its CancelledError
import gc
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass

import pytest
import trio

from clusterkit import (
    DurableEntity,
    Entity,
    GenServer,
    Supervisor,
    call,
    create_client,
    create_cluster,
    task,
)
from clusterkit.entities import hibernation
from clusterkit.errors import CallError, RemoteFault
from clusterkit.testing import simulated
from tests.unit.nodes import alone, virtual
from tests.unit.runtime.intruders import cancellation_of_another_task
from tests.waiting import until

pytestmark = pytest.mark.filterwarnings("ignore:Async generator:ResourceWarning")
once = simulated(seeds=[0])
story = []


@pytest.fixture(autouse=True)
def _new_story():
    story.clear()


@asynccontextmanager
async def connect():
    """Yield an event that breaks the connection."""

    async def read():
        try:
            await broken.wait()
            raise ConnectionError
        finally:
            story.append("closed")

    broken = trio.Event()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        story.append("opened")
        yield broken
        nursery.cancel_scope.cancel()


class Plain(GenServer):
    async def init(self):
        self.stack = AsyncExitStack()
        self.broken = await self.stack.enter_async_context(connect())

    async def terminate(self, reason):
        story.append(reason)
        await self.stack.aclose()

    @call
    async def reconnect(self):
        await self.stack.aclose()
        await self.init()

    @call
    async def break_off(self, waits):
        if "ConnectionError" in story:  # a call to a durable entity is repeated
            return
        self.broken.set()
        if waits:
            await trio.sleep_forever()

    @call
    def crash(self):
        raise KeyError

    @call
    def ping(self):
        return "pong"


class Concurrent(Plain):
    @call(concurrent=True)
    async def ping(self):
        return "pong"


class Tree(Concurrent, Supervisor):
    pass


class Keyed(Concurrent, Entity, kind="x"):
    pass


@dataclass
class Total:
    n: int = 0


class Durable(Plain, DurableEntity[Total], kind="x"):
    pass


each_class = pytest.mark.parametrize("cls", [Plain, Concurrent, Tree, Keyed, Durable])


async def started(sim, cls):
    if issubclass(cls, Entity):
        node = await sim.start("a", entities={"x": cls}, store="app.db")
        return node, node.entity(cls, "k")
    node = await sim.start("a")
    return node, await node.start("x", cls)


@each_class
@once
async def test_a_client_stays_open_from_init_to_terminate(sim, cls):
    node, ref = await started(sim, cls)
    await ref.call(Plain.reconnect)
    await trio.sleep(3 * hibernation.INTERVAL)  # an entity would hibernate
    assert await ref.call(Plain.ping) == "pong"
    await node.shutdown()
    assert story == ["opened", "closed", "opened", "shutdown", "closed"]


@pytest.mark.parametrize("waits", [False, True])
@each_class
@once
async def test_a_failed_task_of_the_client_is_a_crash(sim, cls, waits):
    _, ref = await started(sim, cls)
    if waits and cls is not Durable:
        with pytest.raises(RemoteFault, match="ConnectionError"):
            await ref.call(Plain.break_off, waits)
    else:
        await ref.call(Plain.break_off, waits)
    await until(lambda: "ConnectionError" in story)
    assert await ref.call(Plain.ping) == "pong"
    assert story == ["opened", "closed", "ConnectionError", "opened"]


@pytest.mark.parametrize("first", ["client", "handler"])
@pytest.mark.parametrize("closes", [True, False])
@pytest.mark.parametrize("cls", [Plain, Keyed])
@once
async def test_terminate_can_await_after_a_crash(sim, monkeypatch, cls, first, closes):
    async def init(self):
        await opens(self)
        if closes:  # or the collector would close its generator, in a later test
            await self.stack.enter_async_context(self.node.lock("x"))
        await self.stack.enter_async_context(connect())

    async def terminate(self, reason):
        self.broken.set()
        await trio.sleep(1)
        story.append("flushed")
        if closes:
            with suppress(ExceptionGroup):
                await self.stack.aclose()
        await trio.sleep(1)
        story.append("ended")

    opens = Plain.init
    monkeypatch.setattr(Plain, "init", init)
    monkeypatch.setattr(Plain, "terminate", terminate)
    node = await sim.start("a", entities={"x": Keyed}, store="app.db")
    ref = node.entity(cls, "k") if cls is Keyed else await node.start("x", cls)
    with suppress(RemoteFault):
        await (
            ref.call(Plain.crash)
            if first == "handler"
            else ref.call(Plain.break_off, False)
        )
    await trio.sleep(3)
    assert story[:6] == ["opened", "opened", "closed", "closed", "flushed", "ended"]


@virtual
async def test_a_terminate_that_waits_for_a_failed_client_is_cut(caplog):
    class Waiting(Plain):
        async def terminate(self, reason):
            if reason != "shutdown":
                await trio.sleep_forever()

    async with alone() as node:
        ref = await node.start("x", Waiting)
        await ref.call(Plain.break_off, False)
        await trio.sleep(30)
        assert "terminate was cut" in caplog.text
        assert await ref.call(Plain.ping) == "pong"


class Careless(Plain):
    async def open(self):
        await self.stack.enter_async_context(connect())

    @call(time_limit=5)
    async def limited(self):
        await self.open()

    @call(concurrent=True)
    async def beside(self):
        await self.open()

    @call(cancellable=True)
    async def cancellable(self):
        await self.open()

    @call(concurrent=True)
    async def close_beside(self):
        await self.stack.aclose()

    @call(time_limit=5)
    async def close_limited(self):
        await self.stack.aclose()

    @call
    async def deadline(self):
        self.stack.enter_context(trio.move_on_after(1))
        await trio.sleep(2)

    @task
    async def work(self, run):
        await self.open()

    @call
    async def begin(self):
        await self.work.start()


@pytest.mark.parametrize(
    "event",
    ["limited", "beside", "cancellable", "close_beside", "close_limited", "deadline"],
)
@virtual
async def test_a_scope_in_the_wrong_place_fails_only_its_actor(event):
    async with alone() as node:
        ref = await node.start("x", Careless)
        with pytest.raises(CallError, match="open it in init"):
            await node.call("x", event)
        assert await ref.call(Plain.ping) == "pong"
        assert story.count("opened") == story.count("closed") + 1


@virtual
async def test_a_task_that_leaves_a_nursery_open_fails(caplog):
    async with alone() as node:
        ref = await node.start("x", Careless)
        await ref.call(Careless.begin)
        await until(lambda: "was left open" in caplog.text)
        assert await ref.call(Plain.ping) == "pong"
        assert story == ["opened", "opened", "closed"]


@virtual
async def test_what_an_instance_leaves_open_is_closed(caplog):
    class Failing(Plain):
        async def init(self):
            await super().init()
            raise KeyError

    class Slow(Plain):
        async def init(self):
            await super().init()
            await trio.sleep_forever()

    class Forgetful(Plain):
        terminate = GenServer.terminate

    class Dropping(GenServer):
        restart = "temporary"

        async def init(self):
            await connect().__aenter__()

    async with alone() as node:
        ref = await node.start("other", Plain)
        with pytest.raises(KeyError):
            await node.start("a", Failing)
        with trio.move_on_after(1):
            await node.start("b", Slow)
        await node.start("c", Forgetful)
        await node.stop("c")
        assert "was left open" in caplog.text
        await node.start("d", Dropping)
        await until(lambda: story.count("closed") == 4)
        gc.collect()  # closes their generators
        await trio.testing.wait_all_tasks_blocked()
        assert await ref.call(Plain.ping) == "pong"


@virtual
async def test_a_node_that_cuts_an_actor_closes_its_client():
    class Hanging(Plain):
        async def terminate(self, reason):
            await trio.sleep_forever()

    async with alone() as node:
        await node.start("x", Hanging)
    assert story == ["opened", "closed"]


@virtual
async def test_a_stray_cancellation_in_init_does_not_cancel_the_starter():
    class Stray(GenServer):
        async def init(self):
            raise error

    async with alone() as node:
        for error in (await cancellation_of_another_task(), asyncio.CancelledError()):
            with pytest.raises(RuntimeError, match="init of x") as caught:
                await node.start("x", Stray)
            assert caught.value.__cause__ is error


async def test_an_actor_may_keep_a_client_of_a_cluster():
    class Relay(Plain):
        async def init(self):
            self.stack = AsyncExitStack()
            client = create_client("c", nodes=[self.node.address], cookie="monster")
            self.client = await self.stack.enter_async_context(client)

        @call
        async def ping(self):
            return await self.client.call("x@a", "ping")

    async with create_cluster(
        "a", port=0, cookie="monster", actors={"x": Plain}
    ) as node:
        relay = await node.start("relay", Relay)
        assert await relay.call(Plain.ping) == "pong"
        await node.stop("relay")
        assert await node.call("x", "ping") == "pong"


@virtual
async def test_a_client_that_a_handler_drops_fails_only_its_actor():
    class Dropping(Plain):
        @call
        async def drop(self):
            await connect().__aenter__()

    async with alone(actors={"x": Dropping}) as node:
        await node.call("x", "drop")
        await until(lambda: "RuntimeError" in story)
        assert await node.call("x", "ping") == "pong"


@pytest.mark.parametrize("concurrent", [False, True])
@virtual
async def test_a_method_that_drops_its_context_manager_and_goes_on_fails_alone(
    concurrent,
):
    async def drop(self):
        self.broken = await connect().__aenter__()
        await trio.sleep(1)  # meanwhile trio closes the generator, in another task

    class InInit(GenServer):
        init = drop

    class InHandler(Plain):
        @call(concurrent=concurrent)
        async def open(self):
            await drop(self)

    async with alone() as node:
        ref = await node.start("x", InHandler)
        with pytest.raises(RuntimeError, match="open it in init"):
            await node.start("y", InInit)
        with pytest.raises(CallError, match="open it in init"):
            await ref.call(InHandler.open)
        assert await ref.call(Plain.ping) == "pong"
