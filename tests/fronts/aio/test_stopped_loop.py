"""Nothing waits in vain for a node whose loop has stopped, as that of a session's fixture."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from clusterkit import Config, Log, aio, call, feed
from clusterkit.errors import CallTimeout, ConfigError
from clusterkit.events import EventsLost
from tests.fronts.aio.running import HERE, Gate, Store, on_asyncio


class Counter(aio.DurableEntity[int], kind="counter"):
    history = Log(int)

    @call
    def add(self) -> int:
        self.state += 1
        return self.state

    @feed
    def count(self) -> int:
        return self.state


@pytest.fixture
def session():
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        yield runner


@contextmanager
def opened(session, block):
    try:
        yield session.run(block.__aenter__())
    finally:
        session.run(block.__aexit__(None, None, None))


@pytest.fixture
def node(session, sqlite_url):
    options = {"actors": {"s": Store}, "entities": [Counter], "store": sqlite_url}
    with opened(session, aio.create_cluster("a", **HERE, **options)) as node:
        yield node


async def result_of(function):
    async with asyncio.timeout(30):
        return await function()


def in_another_loop(function):
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        return runner.run(result_of(function))


def test_a_wait_in_another_loop_names_loop_scope(session, node):
    counter = node.entity(Counter, "a")
    for wait in (
        lambda: counter.call(Counter.add),
        lambda: node.call("s", "read"),
        lambda: node.ref(Store, "s").stream(Store.double).__aenter__(),
        lambda: node.multi_call(None, "s", "read"),
        lambda: node.store.table("t").get("k"),
        lambda: node.lock("l").__aenter__(),
    ):
        with pytest.raises(ConfigError, match="loop_scope"):
            in_another_loop(wait)
    in_another_loop(lambda: node.cast("s", "note", "k"))  # that does not wait
    assert session.run(result_of(lambda: node.call("s", "read"))) == {"k": True}
    assert session.run(result_of(lambda: counter.call(Counter.add))) == 1


def test_so_does_a_wait_for_an_update(session, node):
    async def subscribe():
        return node.entity(Counter, "a").subscribe(Counter.count)

    with opened(session, session.run(subscribe())) as updates:
        session.run(result_of(updates.__anext__))
        with pytest.raises(ConfigError, match="loop_scope"):
            in_another_loop(updates.__anext__)


@pytest.mark.parametrize("run_in", ["loop", "thread"])
def test_so_does_a_wait_for_an_event(session, run_in):
    with opened(session, aio.create_cluster("a", **HERE, run_in=run_in)) as node:
        with opened(session, node.events(EventsLost)) as events:
            with pytest.raises(ConfigError, match="loop_scope"):
                in_another_loop(events.__anext__)


@pytest.fixture
def short_grace(monkeypatch):
    for front in ("aio", "blocking"):
        monkeypatch.setattr(f"clusterkit.{front}.bridge.GRACE", 0.01)


@pytest.mark.usefixtures("short_grace")
@pytest.mark.parametrize("front", ["aio", "blocking"])
def test_a_timeout_in_another_thread_names_loop_scope(node, front):
    def result(use):
        if front == "aio":
            return thread.submit(in_another_loop, lambda: use(node)).result()
        return thread.submit(use, node.blocking).result(30)

    with ThreadPoolExecutor(1) as thread:
        with pytest.raises(CallTimeout, match="loop_scope"):
            result(lambda node: node.call("s", "read", timeout=0.01))
        with pytest.raises(CallTimeout, match="loop_scope"):
            result(lambda node: node.keys(Counter, timeout=0.01))
        [answer] = result(lambda node: node.multi_call(None, "s", "read", timeout=0.01))
    assert (answer.node, type(answer.error)) == ("a", CallTimeout)


@pytest.mark.usefixtures("short_grace")
@on_asyncio
async def test_a_multi_call_ends_while_a_handler_holds_the_nodes_thread():
    with Gate() as gate:
        async with aio.create_cluster("a", **HERE, actors={"s": Store(gate)}) as node:
            held = asyncio.create_task(node.call("s", "hold"))
            await asyncio.to_thread(gate.reached.wait)
            [answer] = await node.multi_call(["a"], "s", "read", timeout=0.01)
            gate.__exit__()
            await held
    assert "holds the node's thread" in str(answer.error)


@pytest.mark.usefixtures("short_grace")
@on_asyncio
async def test_so_does_each_request_to_the_hosts_of_a_kind():
    uses = (
        lambda node: node.find(Counter, {"n": 1}, timeout=0.01),
        lambda node: node.keys(Counter),
        lambda node: node.erase("counter", "a", timeout=0.01),
        lambda node: node.entity(Counter, "a").within(0.01).read(Counter.history),
        lambda node: node.entity(Counter, "a").read(Counter.history),
    )
    config = Config(call_timeout=0.02, durable_timeout=0.02)
    with Gate() as gate:
        actors = {"s": Store(gate)}
        async with aio.create_cluster(
            "a", **HERE, actors=actors, config=config
        ) as node:
            held = asyncio.create_task(node.call("s", "hold", timeout=60))
            await asyncio.to_thread(gate.reached.wait)
            for use in uses:
                for wait in use(node), asyncio.to_thread(use, node.blocking):
                    with pytest.raises(CallTimeout, match="holds the node's thread"):
                        await asyncio.wait_for(wait, 10)
            gate.__exit__()
            await held
