"""A task is not parked while it has a lock, a timer or a change by a bare turn."""

import asyncio  # noqa: TID251
from functools import partial
from math import inf

import anyio
import pytest
import trio

from clusterkit.sagas.waits import volatile_state
from tests.promises import Promise

from .sagas import DAY, IDLE, Saga, events, on_both_loops, once

LONG = 4 * IDLE


def item(order, run, name="item", **options):
    return run.until(name, lambda: order.state.items, **options)


def warnings(caplog):
    return [record.getMessage() for record in events(caplog, "task_not_parked")]


async def timeout(order, run):
    with anyio.move_on_after(LONG):
        await item(order, run)


async def sleeping_branch(order, run):
    async def poll():
        for _ in range(LONG):
            await anyio.sleep(1)
        group.cancel_scope.cancel()

    async with anyio.create_task_group() as group:
        group.start_soon(poll)
        await item(order, run)


async def deadline_set_later(order, run):
    async with anyio.create_task_group() as group:
        group.start_soon(item, order, run)
        await anyio.sleep(1)
        group.cancel_scope.deadline = anyio.current_time() + LONG


@Promise("parking-changes-nothing")
@pytest.mark.parametrize("script", [timeout, sleeping_branch, deadline_set_later])
@on_both_loops
@once
async def test_a_timer_fires_and_the_host_warns_once(sim, loop, script, caplog):
    saga = Saga(script, loop)
    await saga.start(sim)
    assert (await saga.end()).outcome == "done"
    assert saga.attempts == [1]
    [warning] = warnings(caplog)
    assert "task=work" in warning
    assert "run.timeout" in warning


@on_both_loops
@once
async def test_what_is_over_or_belongs_to_a_step_keeps_no_task(sim, loop, caplog):
    def keep_alive():
        asyncio.get_running_loop().call_later(1, keep_alive)

    async def connect(order, run) -> None:
        if loop == "asyncio":
            keep_alive()
        async with run.turn():
            order.state.count += 1

    async def script(order, run):
        with anyio.fail_after(DAY):
            async with order.node.lock("one"):
                await run.step("connect", connect, order, run)
                await run.sleep("short", IDLE - 1)
            await saga.sleep(0.1)
        async with run.turn():
            assert order.state.count == 1
        await saga.together(partial(item, order, run), partial(saga.sleep, inf))

    saga = Saga(script, loop)
    await saga.start(sim)
    await trio.sleep(IDLE)
    await saga.parked()
    assert not warnings(caplog)


@on_both_loops
@once
async def test_a_task_is_parked_after_its_timer(sim, loop):
    async def script(order, run):
        await saga.together(partial(item, order, run), partial(saga.sleep, LONG))

    saga = Saga(script, loop)
    await saga.start(sim)
    await trio.sleep(LONG)
    assert saga.records() == [("work/steps", "running")]
    await trio.sleep(IDLE)
    await saga.parked()


@Promise("parking-changes-nothing")
@pytest.mark.parametrize("kind", ["lock", "semaphore"])
@on_both_loops
@once
async def test_a_lock_is_kept_through_a_skip(sim, loop, kind, caplog):
    def lock(node):
        return node.lock("one") if kind == "lock" else node.semaphore("one", size=1)

    async def script(order, run):
        async with lock(order.node):
            await run.sleep("drain", DAY)
            return run.steps.waits.volatile.has_timer()

    saga = Saga(script, loop)
    await saga.start(sim)
    await sim.skip(DAY / 2)
    assert len((await lock(saga.node).status()).holders) == 1
    await sim.skip(DAY / 2)
    assert (await saga.end()).result is False  # a lease is no timer of the task
    assert saga.attempts == [1]
    [warning] = warnings(caplog)
    assert f"{kind} 'one'" in warning


@Promise("parking-changes-nothing")
@on_both_loops
@once
async def test_a_branch_keeps_its_place_in_the_queue_of_a_lock(sim, loop):
    async def script(order, run):
        async def locked():
            async with order.node.lock("one", timeout=inf):
                await run.update("add", lambda: order.state.items.append(1))

        await saga.together(partial(item, order, run), locked)

    saga = Saga(script, loop)
    await saga.start(sim, begins=False)
    async with saga.node.lock("one"):
        await saga.call("begin")
        await trio.sleep(LONG)
    assert (await saga.end()).outcome == "done"


@Promise("parking-changes-nothing")
@on_both_loops
@once
async def test_no_wait_repeats_a_bare_turn(sim, loop, caplog):
    async def script(order, run):
        async with run.turn():
            order.state.count += 1
        await run.sleep("rest", 3 * DAY)

    saga = Saga(script, loop)
    await saga.start(sim)
    await sim.skip(3 * DAY)
    await saga.end()
    assert await saga.call("show") == (False, [], 1)
    [warning] = warnings(caplog)
    assert "run.update()" in warning


@on_both_loops
@once
async def test_a_skip_warns_of_a_timer_and_does_not_move_it(sim, loop, caplog):
    saga = Saga(timeout, loop)
    await saga.start(sim)
    await sim.skip(DAY)
    assert len(warnings(caplog)) == 1
    assert saga.records() == [("work/steps", "running")]
    assert (await saga.end()).outcome == "done"


@once
async def test_a_host_warns_once_if_it_cannot_see_timers(sim, monkeypatch, caplog):
    monkeypatch.setattr(volatile_state, "CAN_READ", False)
    saga = Saga(item)
    await saga.start(sim)
    await saga.parked()
    await trio.sleep(60)
    await saga.call("add", 1)
    await saga.end()
    assert len(events(caplog, "task_timers_unseen")) == 1


@once
async def test_cancelled_timers_neither_pile_up_nor_hide_a_pending_one(sim, caplog):
    async def script(order, run):
        with anyio.move_on_after(2 * IDLE):
            for _ in range(100):
                asyncio.get_running_loop().call_later(DAY, int).cancel()
            saga.calls.append(len(run.steps.waits.volatile.timers))
            await item(order, run)

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    await saga.end()
    [kept] = saga.calls
    assert kept <= 4


@once
async def test_a_run_warns_once_however_long_it_stays(sim, caplog):
    async def script(order, run):
        with anyio.move_on_after(DAY):
            await trio.sleep(IDLE / 2)
            await item(order, run)

    await Saga(script).start(sim)
    await trio.sleep(1.4 * IDLE)
    assert not warnings(caplog)
    await trio.sleep(LONG)
    await sim.stop("a")  # it logs the repeats that it has left out
    assert len(warnings(caplog)) == 1


@Promise("parking-changes-nothing")
@once
async def test_the_code_behind_a_timer_gets_a_second_before_parking(sim):
    async def script(order, run):
        await saga.together(partial(item, order, run), partial(saga.sleep, 2))

    saga = Saga(script)
    saga.cls.idle = 0.1
    await saga.start(sim)
    await trio.sleep(2)
    for state in "running", "parked":
        await trio.sleep(0.9)
        assert saga.records() == [("work/steps", state)]
