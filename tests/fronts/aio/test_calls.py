"""Calls from asyncio: what they copy, and that nothing makes them wait for trio."""

import asyncio
import contextlib
import gc
import threading

import pytest

import clusterkit.aio.bridge
from clusterkit import aio, blocking, create_cluster
from clusterkit.bridge.requests import Call
from clusterkit.errors import (
    CallTimeout,
    ClusterError,
    NodeDown,
    NoSuchHandler,
    RemoteFault,
)
from tests.promises import Promise

from .running import (
    COOKIE,
    HERE,
    Gate,
    Store,
    in_thread,
    in_thread_and_loop,
    on_asyncio,
    until,
)

pytestmark = in_thread_and_loop


@on_asyncio
async def test_actors_are_called_by_reference_and_by_name(run_in):
    async with aio.create_cluster("a", **HERE, actors={"store": Store}) as node:
        store = node.ref(Store, "store")
        assert await store.call(Store.put, "x", 1) == 1
        assert await node.call("store", "put", "y", 2) == 2
        await store.cast(Store.note, "z")
        await node.cast(f"store@{node.address}", "note", "zz")
        assert await store.call(Store.read) == {"x": 1, "y": 2, "z": True, "zz": True}
        assert await node.proxy(Store, "store").put("p", 3) == 5
        with pytest.raises(RemoteFault, match="no"):
            await store.call(Store.fail)
        if run_in == "thread":
            with pytest.raises(ClusterError, match=r"await ref\.cast"):
                store.cast_nowait(Store.note, "x")
        else:
            store.cast_nowait(Store.note, "x")
            assert await store.call(Store.read) == {"x": True}


@on_asyncio
async def test_an_actor_on_another_node_is_called():
    async with (
        aio.create_cluster("a", **HERE, actors={"store": Store}) as a,
        aio.create_cluster("b", **HERE, seeds=[a.address]) as b,
    ):
        store = b.ref(Store, "store", at=a.address)
        assert await store.call(Store.put, "x", {"deep": [1]}) == 1
        assert await store.call(Store.read) == {"x": {"deep": [1]}}
        assert await b.ping("a") == "pong"


@in_thread
@on_asyncio
async def test_results_and_arguments_are_copied():
    with Gate() as gate:
        actors = {"store": Store, "held": Store(gate)}
        async with aio.create_cluster("a", **HERE, actors=actors) as node:
            store = node.ref(Store, "store")
            held = asyncio.create_task(node.call("held", "hold"))
            await asyncio.to_thread(gate.reached.wait)
            value = {"changes": "never"}
            put = asyncio.create_task(store.call(Store.put, "x", value))
            await asyncio.sleep(0)  # now it is sent, and no handler can have run
            value["changes"] = "here"
            gate.__exit__()
            await held
            await put
            seen = await store.call(Store.read)
            assert seen == {"x": {"changes": "never"}}
            seen.clear()
            assert await store.call(Store.read) == {"x": {"changes": "never"}}


@on_asyncio
async def test_a_reference_in_a_result_works_where_it_arrives():
    async with aio.create_cluster("a", **HERE, actors={"store": Store}) as node:
        store = node.ref(Store, "store")
        await store.call(Store.put, "me", store)
        (arrived,) = (await store.call(Store.read)).values()
        assert await arrived.call(Store.put, "again", 1) == 2


@in_thread
@on_asyncio
async def test_a_cancelled_call_raises_at_once_and_is_withdrawn():
    with Gate() as gate:
        actors = {"store": Store, "held": Store(gate)}
        async with aio.create_cluster("a", **HERE, actors=actors) as node:
            held = asyncio.create_task(node.call("held", "hold"))
            await asyncio.to_thread(gate.reached.wait)
            put = asyncio.create_task(node.call("store", "put", "x", 1))
            await asyncio.sleep(0)
            put.cancel()
            with pytest.raises(asyncio.CancelledError):
                await put  # although the node's thread is held
            gate.__exit__()
            await held
            assert await node.call("store", "read") == {}


@Promise("call-ends-in-time")
@in_thread
@on_asyncio
async def test_a_call_times_out_while_a_handler_holds_the_nodes_thread(monkeypatch):
    monkeypatch.setattr(clusterkit.aio.bridge, "GRACE", 0.01)
    with Gate() as gate:
        async with aio.create_cluster("a", **HERE, actors={"s": Store(gate)}) as node:
            held = asyncio.create_task(node.call("s", "hold"))
            await asyncio.to_thread(gate.reached.wait)
            with pytest.raises(CallTimeout, match="holds the node's thread"):
                await node.ref(Store, "s").within(0.01).call(Store.read)
            gate.__exit__()
            await held


@in_thread
@on_asyncio
async def test_many_calls_take_one_wake_up(monkeypatch):
    with Gate() as gate:
        actors = {"store": Store, "held": Store(gate)}
        async with aio.create_cluster("a", **HERE, actors=actors) as node:
            held = asyncio.create_task(node.call("held", "hold"))
            await asyncio.to_thread(gate.reached.wait)
            thread, wakes = node._bridge.thread, []
            wake = thread._wake
            monkeypatch.setattr(thread, "_wake", lambda: (wakes.append(1), wake()))
            calls = [node.call("store", "put", n, n) for n in range(50)]
            calls = asyncio.gather(*calls)
            await asyncio.sleep(0)
            gate.__exit__()
            assert sorted(await calls) == list(range(1, 51))
            assert len(wakes) < 10
            await held


@on_asyncio
async def test_any_loop_may_call():
    async with aio.create_cluster("a", **HERE, actors={"store": Store}) as node:
        store = node.ref(Store, "store")

        def elsewhere():
            async def put():
                return await store.call(Store.put, "x", 1)

            return asyncio.run(put())

        assert await asyncio.to_thread(elsewhere) == 1


@on_asyncio
async def test_in_a_plain_thread_a_call_raises_at_once():
    async with aio.create_cluster("a", **HERE, actors={"store": Store}) as node:
        store = node.ref(Store, "store")

        def both():
            for send in (
                lambda: store.call(Store.read),
                lambda: store.cast(Store.note, "x"),
                lambda: node.call("store", "read"),
            ):
                with pytest.raises(ClusterError, match="the node's `blocking`"):
                    send()
            return node.blocking.ref(Store, "store").call(Store.put, "x", 1)

        assert await asyncio.to_thread(both) == 1


@in_thread
async def test_in_a_plain_thread_a_call_of_a_trio_node_raises_at_once():
    async with create_cluster("a", **HERE, actors={"store": Store}) as node:
        errors = []

        def both():
            for send in (node.call, node.cast):
                try:
                    send("store", "note", "x")
                except ClusterError as error:
                    errors.append(str(error))

        thread = threading.Thread(target=both)
        thread.start()
        thread.join()
        assert len(errors) == 2
        assert "only the thread that runs a node may use it" in errors[0]


@in_thread
def test_a_trio_node_awaited_on_asyncio_names_the_front():
    async def main():
        async with create_cluster("a", **HERE):
            pass

    with pytest.raises(RuntimeError, match=r"clusterkit\.aio"):
        asyncio.run(main())


@in_thread
@on_asyncio
async def test_a_blocking_call_in_the_loop_of_the_node_is_refused():
    async with aio.create_cluster("a", **HERE, actors={"store": Store}) as node:
        with pytest.raises(ClusterError, match="would hold the asyncio loop"):
            node.blocking.call("store", "read")


@on_asyncio
async def test_calls_after_the_end_raise_node_down():
    async with aio.create_cluster("a", **HERE, actors={"store": Store}) as node:
        store = node.ref(Store, "store")
    with pytest.raises(NodeDown) as caught:
        await store.call(Store.read)
    assert caught.value.outcome == "not sent"


@on_asyncio
async def test_streams_carry_messages_both_ways():
    async with aio.create_cluster("a", **HERE, actors={"store": Store}) as node:
        async with node.ref(Store, "store").stream(Store.double) as numbers:
            await numbers.send({"n": 4})
            assert await anext(numbers) == {"twice": 8}
            receiving = asyncio.create_task(anext(numbers))
            await asyncio.sleep(0)
            receiving.cancel()
            with pytest.raises(asyncio.CancelledError):
                await receiving
            await numbers.send({"n": 5})
            numbers.end()
            assert await numbers.collect() == [{"twice": 10}]
            assert await numbers.result() == "done"


@on_asyncio
async def test_cancelled_receives_lose_nothing():
    async with aio.create_cluster("a", **HERE, actors={"store": Store}) as node:
        async with node.stream("store", "double") as numbers:
            got = []
            for n in range(300):
                await numbers.send({"n": n})
                receiving = asyncio.create_task(anext(numbers))
                for _ in range(n % 7):
                    await asyncio.sleep(0)
                receiving.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    got.append(await receiving)
            numbers.end()
            async for message in numbers:
                got.append(message)
            assert [message["twice"] for message in got] == [2 * n for n in range(300)]


@on_asyncio
async def test_cancelled_calls_leave_nothing_behind():
    async with aio.create_cluster("a", **HERE, actors={"store": Store}) as node:
        for n in range(300):
            putting = asyncio.create_task(node.call("store", "put", n, n))
            for _ in range(n % 7):
                await asyncio.sleep(0)
            putting.cancel()
            await asyncio.wait({putting})
        while (await node.statistics()).pending_calls:
            await asyncio.sleep(0)
        here = node._bridge.thread.runtime.here
        await until(lambda: not here.open_calls)
        assert here.dependents == 0


@in_thread
@on_asyncio
async def test_the_node_answers_while_its_program_holds_the_loop():
    async with aio.create_cluster("a", **HERE, actors={"store": Store}) as node:
        with blocking.create_client("b", nodes=[node.address], cookie=COOKIE) as other:
            assert other.call("store", "put", "x", 1) == 1


@on_asyncio
async def test_a_call_and_a_cast_start_no_trio_task(monkeypatch):
    async with aio.create_cluster("a", **HERE, actors={"store": Store}) as node:
        monkeypatch.delattr("clusterkit.bridge.requests.RunAsync._run")
        await node.cast("store", "note", "x")
        assert await node.call("store", "read") == {"x": True}


@on_asyncio
async def test_a_property_returns_a_copy_of_what_the_node_changes():
    async with aio.create_cluster("a", **HERE) as node:
        node.gossip.ignored["mine"] = 1
        assert "mine" not in node.gossip.ignored


@Promise("call-ends-in-time")
@in_thread
@on_asyncio
async def test_each_call_keeps_its_timeout_while_the_nodes_thread_is_held(monkeypatch):
    monkeypatch.setattr(clusterkit.aio.bridge, "GRACE", 0.01)
    with Gate() as gate:
        async with aio.create_cluster("a", **HERE, actors={"s": Store(gate)}) as node:
            held = asyncio.create_task(node.call("s", "hold", timeout=50))
            await asyncio.to_thread(gate.reached.wait)
            calls = [node.call("s", "read", timeout=t) for t in (0.08, 0.01, 0.02)]
            errors = await asyncio.gather(*calls, return_exceptions=True)
            assert [type(error) for error in errors] == [CallTimeout] * 3
            assert not held.done()
            gate.__exit__()
            await held
            assert not node._bridge.callbacks().deadlines


@on_asyncio
async def test_an_answered_call_leaves_nothing_for_the_collector():
    def requests():
        return {id(each) for each in gc.get_objects() if type(each) is Call}

    async with (
        aio.create_cluster("a", **HERE, actors={"store": Store}) as node,
        aio.create_client("c", nodes=[node.address], cookie=COOKIE) as client,
    ):
        gc.disable()
        try:
            before = requests()
            for caller in (node, client) * 10:
                await caller.call("store", "put", "x", [1])
                with contextlib.suppress(NoSuchHandler):
                    await caller.call("store", "unknown")
            assert len(requests() - before) <= 2  # a thread may still hold its last one
        finally:
            gc.enable()
