"""A known mistake makes a task stuck before it acts, and correct programs go on."""

import asyncio  # noqa: TID251
from contextlib import suppress
from functools import partial

import anyio
import pytest
import trio

from clusterkit import Rejected, Undo
from clusterkit.errors import ConfigError
from clusterkit.metrics import Metrics
from clusterkit.sagas.steps import runner
from clusterkit.sagas.waits.sleep_watch import LONG_SLEEP
from clusterkit.testing import simulated
from tests.durable.tasks.failed_tasks import failed
from tests.durable.undo.trips import Trip, refuse
from tests.operation.metrics.samples import total
from tests.promises import Promise

from .sagas import DAY, STORE, Saga, events, on_both_loops, once


async def stuck_with(sim, saga, seconds=1):
    """Start a task; return its error, once the operator's list and the metrics have it."""
    await saga.start(sim)
    await trio.sleep(seconds)
    [task] = await failed(saga)
    assert task["state"] == "stuck"
    await sim.stop("a")
    saga.metrics = Metrics()
    options = {"entities": [saga.cls], "store": STORE, "middleware": [saga.metrics]}
    saga.node = await sim.start("a", **options)
    await trio.sleep(1)
    assert total(saga.metrics, "tasks_stuck", kind="order") == 1
    assert not saga.ends
    return str(task["step"]["error"])


@Promise("bug-makes-saga-stuck")
@pytest.mark.parametrize("where", ["method", "branch", "lock"])
@on_both_loops
@once
async def test_a_timer_stops_a_saga_before_its_step_until_a_deploy(sim, loop, where):
    async def script(order, run):
        step = partial(run.step, "book", saga.effect, "book")
        await run.step("hold", saga.effect, "hold")
        async with anyio.create_task_group(), order.node.lock(where):
            with suppress(Exception), anyio.move_on_after(limit):
                await (saga.together(step) if where == "branch" else step())

    limit = 3 * DAY if where == "lock" else 1  # after or before the lock's lease
    saga = Saga(script, loop, is_saga=True)
    assert "run.timeout()" in await stuck_with(sim, saga)
    assert saga.calls == ["hold"]
    limit = None
    await sim.skip(600)
    assert (await saga.end(60)).outcome == "done"
    assert saga.calls == ["hold", "book"]


async def sleep(order, run):
    await trio.sleep(LONG_SLEEP + 1)


async def short_sleeps(order, run):
    for _ in range(3600):
        await trio.sleep(1)


async def deadline_around_an_event(order, run):
    with trio.move_on_after(DAY):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.Event().wait)


async def sleep_beside_a_wait(order, run):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.sleep, DAY)
        await run.until("item", lambda: order.state.items)


async def sleep_under_a_lock(order, run):
    async with order.node.lock("one"):
        await trio.sleep(DAY)


@pytest.mark.parametrize(
    "script",
    [sleep, short_sleeps, deadline_around_an_event, sleep_beside_a_wait,
     sleep_under_a_lock],
)  # fmt: skip
@once
async def test_a_long_sleep_of_trio_stops_a_saga(sim, script):
    seconds = LONG_SLEEP + 0.5
    saga = Saga(script, is_saga=True)
    assert "run.sleep()" in await stuck_with(sim, saga, seconds)
    await trio.sleep(2 * LONG_SLEEP)  # the new host tries once in full
    for _ in range(10):  # its retries do not interrupt the alert
        await trio.sleep(20)
        assert total(saga.metrics, "tasks_stuck", kind="order") == 1


@once
async def test_short_sleeps_of_trio_go_on_between_steps_and_beside_them(sim, caplog):
    async def beat():
        while True:
            await trio.sleep(1)

    async def script(order, run):
        for name in "abc":
            await trio.sleep(LONG_SLEEP - 1)
            await run.step(name, saga.effect, name)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(beat)
            await run.step("slow", trio.sleep, 3 * LONG_SLEEP)
            nursery.cancel_scope.cancel()

    await (saga := Saga(script, is_saga=True)).start(sim)
    assert (await saga.end(10 * LONG_SLEEP)).outcome == "done"
    assert not events(caplog, "task_stuck")


@pytest.mark.parametrize("delay", ["stalled host", "other wait"])
@simulated(seeds=range(3))
async def test_a_short_sleep_of_trio_is_not_blamed_for_another_delay(sim, delay):
    async def script(order, run):
        await ready.wait()
        await trio.sleep(LONG_SLEEP - 5)
        await trio.sleep(1)

    ready = trio.Event()
    await (saga := Saga(script, is_saga=True)).start(sim)
    if delay == "stalled host":
        ready.set()
        await trio.sleep(LONG_SLEEP - 10)
        sim.pause("a")
        await trio.sleep(60)
        sim.resume("a")
    else:
        await trio.sleep(LONG_SLEEP - 13)  # the sleep spans two looks
        ready.set()
    assert (await saga.end(LONG_SLEEP)).outcome == "done"


@pytest.mark.parametrize("kind", ["durable task", "older saga"])
@on_both_loops
@once
async def test_the_timers_of_other_runs_fire(sim, loop, kind, request):
    async def script(order, run):
        await anyio.sleep(2 * LONG_SLEEP)
        with anyio.move_on_after(5):
            await run.until("item", lambda: order.state.items)

    if kind == "older saga":
        request.getfixturevalue("older_runs")
    await (saga := Saga(script, loop, is_saga=kind == "older saga")).start(sim)
    assert (await saga.end(3 * LONG_SLEEP)).outcome == "done"


@on_both_loops
@once
async def test_steps_updates_undos_and_the_hook_may_have_timers(sim, loop, caplog):
    async def request(name: str) -> None:
        with anyio.fail_after(DAY):
            await trip.together(partial(anyio.sleep, 2 * LONG_SLEEP * ("p" in name)))
            await anyio.sleep(0.1)
        trip.seen.append(name)

    async def void(job, step: Undo[None], name: str) -> None:
        await request("payback")

    async def ended(job, run):
        await request("hook")

    async def plan(job, run):
        await run.step("pay", request, "pay", undo=job.void)
        await run.update("note", request, "note")
        refuse()

    trip = Trip(sim, loop)
    trip.cls.void, trip.cls.ended = void, ended
    await trip.begin(plan)
    await trio.sleep(5 * LONG_SLEEP)
    assert trip.seen == ["pay", "note", "payback", "hook"]
    assert not events(caplog, "task_stuck")


@on_both_loops
@once
async def test_no_timer_of_clusterkit_counts(sim, loop, caplog):
    async def script(order, run):
        if order.key == "other":
            return await run.sleep("slow", 4 * LONG_SLEEP)
        await order.node.entity(saga.cls, "other").call(saga.cls.begin)
        async with order.node.lock("one", timeout=DAY), run.timeout("limit", DAY):
            async with run.turn():
                assert not order.state.items
            await run.sleep("rest", 2 * LONG_SLEEP)
        other = order.node.entity(saga.cls, "other").within(DAY)
        return await other.call(saga.cls.cancel_and_reject)

    await (saga := Saga(script, loop, is_saga=True)).start(sim, begins=False)
    saga.sleep = lambda _: anyio.sleep(2 * LONG_SLEEP)
    async with saga.node.lock("one"):
        await saga.call("begin")
        await trio.sleep(2 * LONG_SLEEP)
    await trio.sleep(6 * LONG_SLEEP)
    assert [run.outcome for run in saga.ends] == ["failed", "done"]
    assert not events(caplog, "task_stuck")


@once
async def test_a_cancelled_saga_may_clean_up_under_a_timer(sim, caplog):
    async def script(order, run):
        try:
            await run.until("item", lambda: order.state.items)
        finally:
            async with asyncio.timeout(1):
                await saga.effect("closed")

    await (saga := Saga(script, "asyncio", is_saga=True)).start(sim)
    await saga.parked()
    assert saga.calls[-1] == "closed"
    assert not events(caplog, "task_stuck")


@pytest.mark.parametrize("is_saga", [False, True])
@on_both_loops
@once
async def test_the_message_id_of_a_turn_stops_a_task(sim, loop, is_saga):
    async def script(order, run):
        with suppress(Exception):
            async with run.turn():
                order.state.count += 1
                saga.calls.append(order.message_id)

    saga = Saga(script, loop, is_saga=is_saga)
    assert "use it in run.step()" in await stuck_with(sim, saga)
    assert (saga.calls, await saga.call("show")) == ([], (True, [], 0))


@on_both_loops
@once
async def test_the_message_id_of_a_turn_undoes_nothing(sim, loop):
    async def plan(job, run):
        await job.book(run, "hotel")
        async with run.turn():
            return job.message_id if has_bug else None

    trip, has_bug = Trip(sim, loop), True
    await trip.begin(plan)
    await trio.sleep(5)
    has_bug = False
    await sim.skip(600)
    assert ((await trip.end()).outcome, trip.seen) == ("done", ["hotel"])


@once
async def test_a_turn_in_a_step_has_the_message_id_of_the_step(sim):
    async def script(order, run):
        async def read() -> bool:
            outside = order.message_id
            async with run.turn():
                return order.message_id == outside

        return await run.step("read", read)

    await (saga := Saga(script, is_saga=True)).start(sim)
    assert (await saga.end()).result is True


@on_both_loops
@once
async def test_a_loop_that_repeats_a_name_for_ever_stops(sim, loop, monkeypatch):
    async def script(order, run):
        while True:
            with suppress(ConfigError):
                await run.step("ask", saga.effect, "ask")

    monkeypatch.setattr(runner, "MAX_REPEATS", 100)
    saga = Saga(script, loop, is_saga=True)
    assert "do not catch" in await stuck_with(sim, saga)
    assert saga.calls == ["ask"]


@Promise("replay-takes-same-path")
@once
async def test_a_failure_that_has_cancelled_no_step_holds_a_replay_back(sim):
    async def script(order, run):
        async def reserve(room: int) -> None:
            saga.calls.append(room)
            await trio.sleep(0.5)
            if room == 0:
                raise Rejected

        async def book(room):
            await pool.acquire()  # a failure keeps it, so no other step begins
            await run.step(f"book {room}", reserve, room)
            pool.release()

        pool = trio.Semaphore(1)
        try:
            async with trio.open_nursery() as nursery:
                for room in rooms:
                    nursery.start_soon(book, room)
                    await trio.lowlevel.checkpoint()
                    await trio.lowlevel.checkpoint()
        except* Rejected:
            await run.step("release", saga.effect, "release")
        await run.sleep("rest", 20)

    rooms = [0, 1, 2]
    await (saga := Saga(script, is_saga=True)).start(sim)
    await trio.sleep(2)
    rooms.reverse()
    await saga.kill()
    await trio.sleep(120)
    assert saga.calls == [0, "release"]
    rooms.sort()
    await sim.skip(600)
    assert (await saga.end(100)).outcome == "done"
    assert saga.calls == [0, "release"]
