"""The timers of durable tasks on real event loops."""

import asyncio  # noqa: TID251
from contextvars import Context, copy_context
from functools import partial
from math import inf
from types import SimpleNamespace

import anyio
import pytest

from clusterkit import aio
from clusterkit.aio.tasks import watch_timers
from tests.fronts.aio.running import until

from .sagas import Saga, events


@pytest.fixture(params=["asyncio", "uvloop"])
def run_loop(request):
    library = pytest.importorskip(request.param)
    return lambda main: library.run(asyncio.wait_for(main(), 60))


def host(saga, path, **options):
    options |= {"entities": [saga.cls], "store": str(path)}
    return aio.create_cluster("a", host="127.0.0.1", port=0, cookie="t", **options)


async def result_on(node, saga):
    saga.node = node
    await saga.call("begin")
    await until(lambda: saga.ends)
    assert saga.ends[-1].error is None
    return saga.ends.pop().result


def test_a_timer_is_pending_until_it_has_run_or_is_cancelled(run_loop, tmp_path):
    async def script(order, run):
        loop, state = asyncio.get_running_loop(), run.steps.waits.volatile
        for method in partial(loop.call_at, when=0), partial(loop.call_later, delay=0):
            method(callback=(ran := asyncio.Event()).set)
            assert state.has_timer()
            await ran.wait()
            assert not state.has_timer()
        for _ in range(100):
            async with asyncio.timeout(100):  # noqa: ASYNC100
                assert state.has_timer()
        await order.node.entity(saga.cls, "other").call(saga.cls.show)
        assert not state.has_timer()
        return len(state.timers)

    async def main():
        async with host(saga, tmp_path / "a.db") as node:
            assert await result_on(node, saga) <= 1

    saga = Saga(script, "asyncio")
    run_loop(main)


def test_the_last_node_on_a_loop_takes_the_wrappers_off(run_loop, tmp_path):
    async def script(_, run):
        async with asyncio.timeout(100):  # noqa: ASYNC100
            return run.steps.waits.volatile.has_timer()

    async def main():
        loop = asyncio.get_running_loop()
        loop.call_later = partial(loop.call_later)  # as another library may
        before = loop.call_at, loop.call_later
        async with host(saga, tmp_path / "a.db") as first:
            assert (loop.call_at, loop.call_later) == before
            async with host(saga, tmp_path / "b.db") as second:
                assert await result_on(second, saga)
                assert await result_on(first, saga)
            assert loop.call_at != before[0]
        assert (loop.call_at, loop.call_later) == before

    saga = Saga(script, "asyncio")
    run_loop(main)


def test_a_loop_without_attributes_is_not_wrapped():
    class Sealed:
        __slots__ = ()
        call_at = call_later = print

    class Guarded:
        call_at = call_later = property(lambda _: print)

    assert not watch_timers(Sealed(), SimpleNamespace())
    assert not watch_timers(Guarded(), SimpleNamespace())


@pytest.mark.parametrize(("loop", "run_in"), [("asyncio", "loop"), ("trio", "thread")])
def test_only_a_task_without_a_timer_is_parked(
    run_loop, loop, run_in, tmp_path, caplog
):
    async def script(order, run):
        try:
            with anyio.move_on_after(600 if order.key == "timed" else None):
                await run.until("item", lambda: order.state.items)
        finally:
            saga.calls.append(order.key)

    async def main():
        async with host(saga, tmp_path / "a.db", run_in=run_in) as saga.node:
            for key in "timed", "plain":
                await saga.call("begin", key=key)
            await until(lambda: saga.calls and events(caplog, "task_not_parked"))
            assert saga.calls == ["plain"]

    saga = Saga(script, loop)
    saga.cls.idle = 0.2
    run_loop(main)


def test_a_node_leaves_a_wrapper_that_lies_on_top_of_its_own(run_loop, tmp_path):
    async def main():
        loop = asyncio.get_running_loop()
        async with host(saga, tmp_path / "a.db") as node:
            await result_on(node, saga)
            loop.call_at = foreign = partial(loop.call_at)
        assert loop.call_at is foreign
        assert "call_later" not in vars(loop)
        loop.call_at(0, (ran := asyncio.Event()).set)
        await ran.wait()

    saga = Saga(lambda *_: asyncio.sleep(0), "asyncio")
    run_loop(main)


def test_a_timer_belongs_to_its_context_and_an_endless_one_to_none(run_loop, tmp_path):
    async def script(_, run):
        loop, found = asyncio.get_running_loop(), []
        for delay, context in (100, Context()), (inf, None), (100, copy_context()):
            timer = loop.call_later(delay, print, context=context)
            found.append(run.steps.waits.volatile.has_timer())
            timer.cancel()
        return found

    async def main():
        async with host(saga, tmp_path / "a.db") as node:
            assert await result_on(node, saga) == [False, False, True]

    saga = Saga(script, "asyncio")
    run_loop(main)


def test_only_the_sagas_own_timer_makes_it_stuck(run_loop, tmp_path, caplog):
    async def nap() -> None:
        await asyncio.sleep(0.01)

    async def script(order, run):
        async with order.node.lock("one"), run.timeout("limit", 600):
            await order.node.entity(saga.cls, "other").call(saga.cls.show)
            await run.step("nap", nap)
            await run.step("before", saga.effect, "before")
        await asyncio.wait_for(run.step("under", saga.effect, "under"), 600)

    async def main():
        async with host(saga, tmp_path / "a.db") as saga.node:
            await saga.call("begin")
            await until(lambda: events(caplog, "task_stuck"))
        assert saga.calls == ["before"]

    saga = Saga(script, "asyncio", is_saga=True)
    run_loop(main)
