"""Who takes the step of a woken actor, and when; and that the step is like one of trio."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from operator import le
from types import coroutine

import pytest
import trio
from trio.lowlevel import current_clock, current_task

from clusterkit import (
    DurableEntity,
    Entity,
    GenServer,
    Middleware,
    StatefulEntity,
    call,
    cast,
)
from clusterkit.errors import RemoteFault
from clusterkit.runtime import run_queue
from clusterkit.runtime.send.outbound import STRIDE, YIELD_EVERY
from clusterkit.runtime.time_slice import PASS_SECONDS
from clusterkit.testing import simulated
from clusterkit.trio_internals import FAILED, RUNNING, ties_of
from tests.unit.nodes import alone, pair, virtual
from tests.unit.runtime.stacks import is_within


class Doer(GenServer):
    """Runs the function that it was started with."""

    def __init__(self, deed):
        self.deed = deed

    @call
    async def do(self):
        return self.deed()

    @call
    async def do_async(self):
        return await self.deed()

    @cast
    def do_soon(self):
        self.deed()


class Passes(trio.abc.Instrument):
    """Counts the passes of trio's scheduler."""

    def __init__(self):
        self.count = 0
        trio.lowlevel.add_instrument(self)

    def before_io_wait(self, timeout):
        self.count += 1


class Outgoing(Middleware):
    def outgoing(self, message):
        yield


both_paths = pytest.mark.parametrize(
    "middleware", [[], [Outgoing()]], ids=["shortcut", "general"]
)


async def idle(node, deed, name=None):
    doer = await node.start(name, Doer, deed)
    await trio.sleep(0.1)
    return doer


def is_at_once():
    return is_within("run_woken")


def test_the_probe_passes_with_this_trio():
    assert "run_queue" not in FAILED


@both_paths
@virtual
async def test_a_call_to_an_idle_actor_needs_no_pass_of_trio(middleware):
    async with alone(middleware=middleware) as node:
        last = await idle(node, is_at_once)
        first = await idle(node, partial(last.call, Doer.do))
        passes = Passes()
        assert await first.call(Doer.do_async)
        assert passes.count == 0


@both_paths
@virtual
async def test_the_caller_is_known_before_the_step(middleware):
    """Otherwise a concurrent handler that calls its own actor would wait for its own place."""
    async with alone(middleware=middleware) as node:
        pending, callers = node._runtime.calls.pending, []
        doer = await idle(
            node, lambda: callers.extend(p.caller for p in pending.values())
        )
        await doer.call(Doer.do)
        assert callers == [current_task()]


@virtual
async def test_a_round_is_not_cut_when_its_time_is_up():
    def block():
        current_clock().jump(2 * PASS_SECONDS)
        seen.append(passes.count)

    async with alone() as node:
        doers, seen, passes = [await idle(node, block) for _ in range(5)], [], Passes()
        for doer in doers:
            doer.cast_nowait(Doer.do_soon)
        await trio.sleep(1)
        assert seen == seen[:1] * 5


@pytest.mark.parametrize(
    ("seconds", "most"), [(0, run_queue.MAX_ROUNDS), (0.4 * PASS_SECONDS, 3)]
)
@virtual
async def test_actors_that_wake_each_other_let_trio_run(seconds, most):
    def play():
        current_clock().jump(seconds)
        steps[passes.count] += 1
        if (total := steps.total()) < 600:
            doers[total % 2].cast_nowait(Doer.do_soon)

    async with alone() as node:
        doers = [await idle(node, play) for _ in range(2)]
        steps, passes = Counter(), Passes()
        doers[0].cast_nowait(Doer.do_soon)
        await trio.sleep(1)
        assert (steps.total(), max(steps.values())) == (600, most)


@virtual
async def test_all_callers_in_a_pass_share_one_budget():
    def block():
        current_clock().jump(0.4 * PASS_SECONDS)
        at_once[passes.count] += is_at_once()

    async def keep_calling(doer):
        for _ in range(10):
            await doer.call(Doer.do)

    async with alone() as node:
        doers = [await idle(node, block) for _ in range(16)]
        at_once, passes = Counter(), Passes()
        async with trio.open_nursery() as nursery:
            for doer in doers:
                nursery.start_soon(keep_calling, doer)
    # The queue's task has a budget of its own, which it may begin in the middle of a pass.
    assert 0 < max(at_once.values()) <= (run_queue.CALM_BUDGETS + 1) * 3
    assert at_once.total() > 2 * 3


@virtual
async def test_a_call_through_a_further_actor_spends_its_time_once():
    def block():
        current_clock().jump(0.22 * PASS_SECONDS)

    async with alone() as node:
        last = await idle(node, block)
        first = await idle(node, partial(last.call, Doer.do))
        passes = Passes()
        for _ in range(5 * run_queue.CALM_BUDGETS):
            await first.call(Doer.do_async)
        assert passes.count == 0
        await first.call(Doer.do_async)
        assert passes.count > 0


@both_paths
@virtual
async def test_each_lone_call_is_taken_at_once_and_leaves_no_instrument(middleware):
    async with alone(middleware=middleware) as node:
        doer, hooks = await idle(node, is_at_once), RUNNING.runner.instruments
        for _ in range(5):
            assert await doer.call(Doer.do)
            await trio.sleep(2 * PASS_SECONDS)
            assert "before_io_wait" not in hooks


@both_paths
@pytest.mark.parametrize(
    ("send", "handler", "rows"),
    [("call", Doer.do, [3, 2, 2, 2]), ("cast", Doer.do_soon, [24, 16, 16, 16])],
    ids=["calls", "casts"],
)
@virtual
async def test_a_loop_of_slow_rows_lets_others_run(middleware, send, handler, rows):
    async with alone(middleware=middleware) as node:
        doer, passes, seen = await idle(node, list), Passes(), Counter()
        for _ in range(sum(rows)):
            current_clock().jump(2 * PASS_SECONDS)
            seen[passes.count] += 1
            await getattr(doer, send)(handler)
        assert all(map(le, seen.values(), [*rows, *rows]))


@virtual
async def test_a_sender_does_not_take_the_time_of_other_tasks_for_its_own():
    async def keep_busy():
        while True:
            current_clock().jump(2 * PASS_SECONDS)
            turns.append(None)
            await trio.lowlevel.checkpoint()

    async with alone() as node, trio.open_nursery() as nursery:
        doer, turns = await idle(node, list), []
        nursery.start_soon(keep_busy)
        for _ in range(5 * STRIDE):
            await trio.lowlevel.checkpoint()
            await doer.cast(Doer.do_soon)
        turns.clear()
        for _ in range(2 * YIELD_EVERY):
            await doer.cast(Doer.do_soon)
        nursery.cancel_scope.cancel()
    assert len(turns) <= 8


@virtual
async def test_each_kind_of_step_holds_a_task_as_often_as_trio_does():
    """Hibernation compares these counts between steps."""

    def note():
        taker = [*filter(is_within, ["run_woken", "release", "_serve"]), "trio"][0]
        ties[taker] = ties_of(current_task())

    class Stepping(trio.abc.Instrument):
        def before_task_step(self, task):
            pass

    async with pair() as (a, b):
        doer, ties = await idle(b, note, "x"), {}
        await doer.call(Doer.do)
        await a.call("x@b", "do")
        await doer.cast(Doer.do_soon)
        await trio.sleep(0.1)
        trio.lowlevel.add_instrument(Stepping())
        await doer.call(Doer.do)
    assert ties == dict.fromkeys(
        ["run_woken", "release", "_serve", "trio"], ties["trio"]
    )


@virtual
async def test_an_instrument_sees_the_steps_of_actors():
    class Stepping(trio.abc.Instrument):
        def after_task_step(self, task):
            names.append(task.name)

    async with alone() as node:
        doer, names = await idle(node, is_at_once, "x"), []
        trio.lowlevel.add_instrument(Stepping())
        assert not await doer.call(Doer.do)
        assert "x" in names


@virtual
async def test_trio_refuses_what_a_handler_awaits_of_another_library():
    @coroutine
    def foreign():
        yield "a future"

    async with alone() as node:
        doer = await idle(node, foreign)
        with pytest.raises(RemoteFault, match="unrecognized yield message 'a future'"):
            await doer.call(Doer.do_async)


def test_an_error_that_ends_the_program_does_not_pass_through_the_caller():
    def interrupt():
        raise KeyboardInterrupt

    @virtual
    async def program():
        async with alone() as node:
            doer = await idle(node, interrupt)
            try:
                await doer.call(Doer.do)
            except BaseException as error:
                caught.append(type(error))
                raise
            await trio.sleep(1)

    caught = []
    with pytest.raises((KeyboardInterrupt, BaseExceptionGroup)):
        program()
    assert caught == [trio.Cancelled]


@virtual
async def test_another_thread_cannot_wake_an_actor_while_the_queue_is_held():
    def wake_from_thread():
        with ThreadPoolExecutor(1) as pool:
            return type(pool.submit(mailbox.wake).exception()).__name__

    async with alone() as node:
        await idle(node, list, "x")
        mailbox = node._runtime.local("x").mailbox
        doer = await idle(node, wake_from_thread)
        assert await doer.call(Doer.do) == "RuntimeError"
        assert mailbox.is_parked


@simulated(seeds=[0])
async def test_actors_that_were_woken_stand_still_while_their_node_is_paused(sim):
    def pause():
        second.cast_nowait(Doer.do_soon)
        sim.pause("a")

    async def pause_and_call():
        sim.pause("a")
        await second.call(Doer.do)

    node, ran = await sim.start("a"), []
    second = await idle(node, partial(ran.append, "ran"))
    (await idle(node, pause)).cast_nowait(Doer.do_soon)
    await trio.sleep(1)
    assert ran == []
    sim.resume("a")
    await trio.sleep(1)
    assert ran == ["ran"]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pause_and_call)
        await trio.sleep(1)
        assert ran == ["ran"]
        sim.resume("a")
    assert ran == ["ran"] * 2


@dataclass
class QueuedShelf:
    boxes: list[list[int]] = field(default_factory=list)


class Keeping:
    @call
    async def keep(self, box: list[int]) -> bool:
        self.state.boxes.append(box)
        self.kept = id(box)
        return is_at_once()

    @call
    async def has_kept(self) -> bool:
        return id(self.state.boxes[-1]) == self.kept


class StatefulShelf(Keeping, StatefulEntity[QueuedShelf], kind="shelf"):
    pass


class DurableShelf(Keeping, DurableEntity[QueuedShelf], kind="shelf"):
    pass


@pytest.mark.parametrize("cls", [StatefulShelf, DurableShelf])
@simulated(seeds=[0])
async def test_a_state_finds_the_same_references_whoever_takes_the_step(sim, cls):
    """The entity copies what others refer to. A durable turn never runs on a caller's stack."""
    node = await sim.start("a", entities=[cls], store="shelves.db")
    shelf, found = node.entity(cls, "k"), []
    await shelf.call(cls.keep, [0])
    found.append((await shelf.call(cls.keep, [1]), await shelf.call(cls.has_kept)))
    try:
        raise KeyError  # noqa: TRY301 - so that this caller takes no step
    except KeyError:
        found.append((await shelf.call(cls.keep, [2]), await shelf.call(cls.has_kept)))
    (at_once, is_kept), later = found
    assert (at_once, later) == (cls is StatefulShelf, (False, is_kept))


class Relay(Entity, kind="relay"):
    @call(concurrent=True)
    async def follow(self, keys: list[str]) -> bool:
        await trio.lowlevel.checkpoint()
        return await self.pass_on(keys)

    @call
    async def pass_on(self, keys: list[str]) -> bool:
        if not keys:
            return is_at_once()
        return await self.node.entity(Relay, keys[0]).call(Relay.pass_on, keys[1:])


@pytest.mark.parametrize("keys", ["b", "bc", "a", "ba", "bca"])
@virtual
async def test_an_entity_takes_a_step_on_top_of_any_code_but_its_own(keys):
    async with alone(entities=[Relay]) as node:
        for key in "abc":
            await node.entity(Relay, key).call(Relay.pass_on, [])
        await trio.sleep(0.1)
        at_once = await node.entity(Relay, "a").call(Relay.follow, [*keys])
        assert at_once == (keys[-1] != "a")
