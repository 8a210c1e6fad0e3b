"""Calls from plain threads: what they copy, and which they refuse."""

import asyncio
import math
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import clusterkit.blocking.bridge
from clusterkit import Config, GenServer, blocking, call
from clusterkit.bridge.foreground import SIGNALS
from clusterkit.errors import (
    CallTimeout,
    ClusterError,
    NameTaken,
    NodeDown,
    RemoteFault,
)
from clusterkit.events import ServiceUp
from tests.fronts.aio.running import HERE, Gate, Store


def test_any_thread_calls_actors_by_reference_and_by_name():
    with blocking.create_cluster("a", **HERE, actors={"store": Store}) as node:
        store = node.ref(Store, "store")
        with ThreadPoolExecutor(16) as pool:
            counts = pool.map(lambda n: store.call(Store.put, n, n), range(200))
            assert sorted(counts) == list(range(1, 201))
        store.cast(Store.note, "x")
        assert node.call("store", "read")["x"] is True
        with pytest.raises(RemoteFault, match="no"):
            store.call(Store.fail)


def test_results_are_copied():
    with blocking.create_cluster("a", **HERE, actors={"store": Store}) as node:
        store = node.ref(Store, "store")
        store.call(Store.put, "x", [1])
        store.call(Store.read)["x"].append(2)
        assert store.call(Store.read) == {"x": [1]}
        (answer,) = node.multi_call(None, "store", Store.read)
        answer.value.clear()
        assert store.call(Store.read) == {"x": [1]}


def test_a_call_times_out_while_a_handler_holds_the_nodes_thread(monkeypatch):
    monkeypatch.setattr(clusterkit.blocking.bridge, "GRACE", 0.01)
    with (
        blocking.create_cluster("a", **HERE, actors={"s": Store}) as node,
        Gate() as gate,
        ThreadPoolExecutor(1) as pool,
    ):
        held = node.start("held", Store, gate)
        pool.submit(held.call, Store.hold)
        gate.reached.wait()
        with pytest.raises(CallTimeout, match="holds the node's thread"):
            node.ref(Store, "s").within(0.01).call(Store.read)
        gate.__exit__()


class Confused(GenServer):
    """Calls the node of its program from a handler."""

    node = None

    @call
    async def block(self):
        return type(self).node.call("store", "read")

    @call
    async def use_loop(self):
        from clusterkit import aio

        async def in_loop():
            return type(self).node.call("store", "read")

        return await aio.run(in_loop)


def test_a_blocking_call_in_a_handler_is_refused():
    actors = {"store": Store, "confused": Confused}
    with blocking.create_cluster("a", **HERE, actors=actors) as node:
        Confused.node = node
        with pytest.raises(RemoteFault, match=r"await self\.node\.call"):
            node.call("confused", "block")
        with pytest.raises(RemoteFault, match="would hold the asyncio loop"):
            node.call("confused", "use_loop")


def test_a_reference_in_a_result_says_how_to_use_it():
    with blocking.create_cluster("a", **HERE, actors={"store": Store}) as node:
        store = node.ref(Store, "store")
        store.call(Store.put, "me", store.to_send())
        arrived = store.call(Store.read)["me"]
        with pytest.raises(ClusterError, match=r"node\.ref\(Counter, ref\.name"):
            arrived.call(Store.read)
        again = node.ref(Store, arrived.name, at=arrived.node)
        assert again.call(Store.put, "x", 1) == 2


def test_streams_carry_messages_both_ways():
    with blocking.create_cluster("a", **HERE, actors={"store": Store}) as node:
        with node.ref(Store, "store").stream(Store.double) as numbers:
            numbers.send({"n": 4})
            assert next(numbers) == {"twice": 8}
            numbers.send({"n": 5})
            numbers.end()
            assert list(numbers) == [{"twice": 10}]
            assert numbers.result() == "done"
        with node.stream("store", "double") as numbers:
            assert numbers.finish() == "done"


def test_events_arrive_and_end_with_the_node():
    with blocking.create_cluster("a", **HERE) as node:
        with node.events(ServiceUp) as events:
            node.services.advertise("db")
            assert next(events).name == "db"
            node.shutdown()
            assert list(events) == []


def test_hooks_run_in_threads():
    with blocking.create_cluster("a", **HERE) as node:
        seen, done = [], threading.Event()

        def handle(message):
            seen.append((message.value, node.channels.members("news")))
            done.set()

        node.channels.join("news", handle)
        node.channels.send("news", {"x": 1})
        assert done.wait(60)
        assert seen == [({"x": 1}, ("a",))]


def test_a_node_for_threads_works_beside_an_asyncio_loop():
    with blocking.create_cluster("a", **HERE, actors={"store": Store}) as node:

        async def view():
            return await asyncio.to_thread(node.call, "store", "put", "x", 1)

        assert asyncio.run(view()) == 1


def test_calls_after_the_end_raise_node_down():
    with blocking.create_cluster("a", **HERE, actors={"store": Store}) as node:
        pass
    with pytest.raises(NodeDown):
        node.call("store", "read")


@pytest.mark.parametrize("module", ["threading", "select"])
def test_a_module_that_gevent_has_patched_is_refused(monkeypatch, module):
    from types import SimpleNamespace

    patched = SimpleNamespace(is_module_patched=lambda name: name == module)
    monkeypatch.setitem(__import__("sys").modules, "gevent.monkey", patched)
    with pytest.raises(ClusterError, match="gevent"):
        blocking.process_node("a", **HERE).call("store", "read")


def test_a_process_node_ends_the_one_before_with_its_name():
    first = blocking.process_node("again", **HERE)
    assert first.members.alive() == ("again",)
    second = blocking.process_node(
        "again", **HERE
    )  # as when a notebook's cell runs again
    assert first.phase == "ended"
    assert second.members.alive() == ("again",)
    second.close()
    with pytest.raises(NodeDown):
        second.members.alive()


def test_a_process_node_starts_once_for_many_threads():
    node = blocking.process_node("once", **HERE)
    with ThreadPoolExecutor(8) as pool:
        assert len(set(pool.map(lambda _: node.incarnation, range(32)))) == 1
    node.close()


def test_a_call_may_have_no_time_limit():
    with blocking.create_cluster("a", **HERE, actors={"store": Store}) as node:
        assert node.ref(Store, "store").within(math.inf).call(Store.read) == {}


def test_a_node_leaves_the_signal_handlers_alone():
    before = [signal.getsignal(number) for number in SIGNALS]
    with blocking.create_cluster("a", **HERE):
        assert [signal.getsignal(number) for number in SIGNALS] == before


def test_a_held_thread_delays_the_end_only_for_a_while(monkeypatch, caplog):
    monkeypatch.setattr("clusterkit.bridge.thread.GRACE", 0.01)
    config = Config(drain_timeout=0.01)
    with ThreadPoolExecutor(1) as pool, Gate() as gate:
        with blocking.create_cluster("a", **HERE, config=config) as node:
            pool.submit(node.start("held", Store, gate).call, Store.hold)
            gate.reached.wait()
        assert "node_not_ended" in caplog.text
    node._bridge.thread._thread.join()


def test_the_block_of_a_node_that_has_died_raises_the_cause():
    cause = NameTaken("another process has this name")

    async def fail():
        raise cause

    block = blocking.create_cluster("a", **HERE)
    node = block.__enter__()
    node._bridge.run_sync(node._target.kernel.spawn, fail)
    node._bridge.thread._thread.join()
    with pytest.raises(NodeDown) as later:
        node.members.alive()
    assert later.value.__cause__ is cause
    with pytest.raises(NameTaken):
        block.__exit__(None, None, None)
