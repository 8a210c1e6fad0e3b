"""A handler notices nothing of the code that has called it within a node."""

import sys

import pytest
import trio

from clusterkit import GenServer, Middleware, call, cast
from clusterkit.sagas.cleanup.blocks import is_cleaning_up
from clusterkit.sagas.steps.loop_items import differs_by_item
from tests.unit.nodes import alone, virtual


def count_down(n):
    return n and 1 + count_down(n - 1)


class Worker(GenServer):
    def init(self):
        self.own_task = trio.lowlevel.current_task()

    @call
    async def recurse(self, n):
        return count_down(n)

    @call
    def look(self):
        return repr(sys.exception()), trio.lowlevel.current_task() is self.own_task

    @call
    async def time_out(self, seconds):
        with trio.move_on_after(seconds) as scope:
            await trio.sleep(60)
        return scope.cancelled_caught

    @call
    async def read_frames(self, own):
        return is_cleaning_up(), differs_by_item("pay ann", ["pay bob"])


class Outgoing(Middleware):
    def outgoing(self, message):
        yield


both_paths = pytest.mark.parametrize(
    "middleware", [[], [Outgoing()]], ids=["shortcut", "general"]
)


async def idle_worker(node):
    worker = await node.start("worker", Worker)
    await trio.sleep(1)
    return worker


@both_paths
@virtual
async def test_a_handler_has_the_stack_that_its_caller_has_used_up(middleware):
    depth = sys.getrecursionlimit() * 3 // 5

    async def descend(n):
        return await (descend(n - 1) if n else worker.call(Worker.recurse, depth))

    async with alone(middleware=middleware) as node:
        worker = await idle_worker(node)
        assert await descend(depth) == depth


@both_paths
@virtual
async def test_a_handler_has_its_own_task_and_not_its_callers_exception(middleware):
    async with alone(middleware=middleware) as node:
        worker = await idle_worker(node)
        assert await worker.call(Worker.look) == ("None", True)
        try:
            raise KeyError("the caller's")  # noqa: TRY301
        except KeyError:
            assert await worker.call(Worker.look) == ("None", True)


@pytest.mark.parametrize("seconds", [0, 0.01])
@virtual
async def test_the_cancel_scope_of_a_handler_works(seconds):
    async with alone() as node:
        worker = await idle_worker(node)
        assert await worker.call(Worker.time_out, seconds)


@virtual
async def test_the_cancel_scope_of_a_caller_does_not_reach_the_handler():
    async with alone() as node:
        worker = await idle_worker(node)
        began = trio.current_time()
        with trio.move_on_after(1) as scope:
            await worker.call(Worker.time_out, 3)
        await worker.call(Worker.look)
        assert scope.cancelled_caught
        assert trio.current_time() - began == pytest.approx(3)


@virtual
async def test_a_caller_that_waits_for_nothing_else_lets_timers_run():
    async with alone() as node:
        worker = await idle_worker(node)
        with trio.move_on_after(1) as scope:
            trio.lowlevel.current_clock().jump(2)
            for _ in range(1000):
                await worker.call(Worker.recurse, 0)
        assert scope.cancelled_caught


@virtual
async def test_what_sagas_read_from_the_stack_ends_at_the_handlers_task():
    async with alone() as node:
        worker = await idle_worker(node)
        customers = ["ann", "bob"]
        assert await worker.call(Worker.read_frames, customers) == (False, True)
        try:
            await trio.lowlevel.checkpoint()
        finally:
            assert await worker.call(Worker.read_frames, []) == (False, False)


class Sink(GenServer):
    mailbox = 4
    count = 0

    @cast
    async def note(self):
        self.count += 1

    @call
    async def total(self):
        return self.count


class Source(GenServer):
    def __init__(self, send):
        self.send = send

    @call
    async def emit(self):
        self.send()

    @cast
    async def keep_calling(self, other):
        for _ in range(100):
            await other.call(Source.emit)


@both_paths
@pytest.mark.parametrize("caller", ["task", "actor"])
@virtual
async def test_a_loop_of_calls_lets_the_actor_run_that_they_cast_to(middleware, caller):
    async with alone(middleware=middleware) as node:
        sink = await node.start("sink", Sink)
        source = await node.start("source", Source, lambda: sink.cast_nowait(Sink.note))
        driver = await node.start("driver", Source, None)
        await trio.sleep(1)
        if caller == "actor":
            await driver.cast(Source.keep_calling, source)
            await sink.cast(Sink.note)  # it waits behind the driver, in one round
            await trio.sleep(1)
        else:
            for _ in range(101):
                await source.call(Source.emit)
        assert await sink.call(Sink.total) == 101
