"""`sim.skip` passes the waits of a task, and parks it as real time would."""

from functools import partial

import pytest
import trio

from tests.durable.tasks.sagas import DAY, IDLE, Saga, on_both_loops, once


@on_both_loops
@once
async def test_a_skip_stops_at_each_sleep_and_timeout(sim, loop):
    async def stamp() -> float:
        await saga.sleep(2)
        return sim.wall()

    async def script(order, run):
        began = await run.step("first", stamp)
        await run.sleep("nap", DAY)
        woke = await run.step("second", stamp)
        await run.until("item", lambda: order.state.items, timeout=DAY)
        return [woke - began, await run.step("third", stamp) - woke]

    saga = Saga(script, loop)
    await saga.start(sim)
    await sim.skip(3 * DAY)
    [run] = saga.ends
    assert run.result == pytest.approx([DAY + 2, DAY + 2], abs=1)
    assert sim.now < 30


@pytest.mark.parametrize("how", ["skip", "sleep"])
@once
async def test_skipped_time_parks_a_task_like_real_time(sim, how):
    async def script(order, run):
        await run.sleep("short", IDLE / 2)
        await run.sleep("long", 5 * IDLE)

    passes = sim.skip if how == "skip" else trio.sleep
    saga = Saga(script)
    await saga.start(sim)
    await passes(IDLE - 1)
    assert saga.records() != [("work/steps", "parked")]
    for _ in range(2 * IDLE):
        await passes(1)
    assert saga.records() == [("work/steps", "parked")]
    await passes(5 * IDLE)
    assert saga.attempts == [1, 1]
    assert [run.outcome for run in saga.ends] == ["done"]


@once
async def test_a_skip_waits_for_the_step_of_an_old_task(sim):
    async def slow() -> float:
        await trio.sleep(2)
        return sim.wall()

    async def script(order, run):
        await run.sleep("nap", 100)
        return await run.step("slow", slow)

    saga = Saga(script)
    saga.cls.idle = DAY
    await saga.start(sim)
    began = sim.wall()
    await trio.sleep(70)
    await sim.skip(DAY)
    assert [run.result - began for run in saga.ends] == pytest.approx([102], abs=1)


@once
async def test_a_skip_waits_until_a_slow_store_has_the_alarm(sim):
    async def script(order, run):
        await run.sleep("nap", DAY / 4)
        return sim.wall()

    saga = Saga(script)
    await saga.start(sim)
    saga.store.latency(0.3)
    began = sim.wall()
    await sim.skip(DAY)
    assert [run.result - began for run in saga.ends] == pytest.approx([DAY / 4], abs=9)


@once
async def test_a_skip_shortens_each_wait_in_memory(sim):
    async def nap(run, seconds):
        began = sim.wall()
        await run.sleep(str(seconds), seconds)
        saga.calls.append(sim.wall() - began)

    def script(_, run):
        return saga.together(*(partial(nap, run, n) for n in (303, 30, 200)))

    saga = Saga(script)
    saga.cls.idle = DAY
    await saga.start(sim)
    await trio.sleep(1)
    await sim.skip(299)
    await saga.end()
    assert saga.calls == pytest.approx([30, 200, 303], abs=0.3)
    assert saga.attempts == [1]
