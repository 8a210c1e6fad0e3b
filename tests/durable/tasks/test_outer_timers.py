"""A timer around several steps decides as at first, though stored steps take no time."""

import asyncio  # noqa: TID251
from functools import partial

import pytest
import trio

from clusterkit.sagas.concurrency import delayed_steps
from tests.promises import Promise

from .saga_parts import by_scope, by_shield, by_timeout, by_wait_for, loop_of, take
from .sagas import Saga, events, once


@pytest.mark.usefixtures("loop_timers")
@Promise("replay-takes-same-path")
@pytest.mark.parametrize("killed_at", [6, 9], ids=["in the refund", "after it"])
@pytest.mark.parametrize("limit", [by_timeout, by_wait_for, by_scope])
@once
async def test_an_inner_timeout_does_not_overtake_the_outer_one(sim, limit, killed_at):
    async def deliver(run):
        await take(saga, run, "step", "pack", 4)
        await limit(partial(take, saga, run, "step", "express", 9), 2)
        return await take(saga, run, "step", "post", 0)

    async def script(order, run):
        if not await limit(partial(deliver, run), 5):
            await take(saga, run, "step", "refund", 2)
        await run.sleep("rest", 4)

    saga = Saga(script, loop_of(limit), is_saga=True)
    await saga.start(sim)
    await trio.sleep(killed_at)
    await saga.kill()
    await saga.end()
    assert saga.calls == ["pack", "refund"]


@pytest.mark.usefixtures("loop_timers")
@pytest.mark.parametrize("outer", [None, 100])
@pytest.mark.parametrize("limit", [by_timeout, by_scope])
@once
async def test_a_deploy_may_add_a_step_after_a_timeout(sim, limit, outer):
    async def script(order, run):
        await limit(partial(take, saga, run, "step", "slow", 9), 2)
        if run.attempt > 1:
            added = partial(take, saga, run, "step", "added", 0)
            await (added() if outer else limit(added, 1))
        await run.sleep("rest", 4)

    async def limited(*args):
        await limit(partial(script, *args), outer)

    saga = Saga(limited if outer else script, loop_of(limit), is_saga=True)
    await saga.start(sim)
    await trio.sleep(3)
    await saga.kill()
    await saga.end()
    assert saga.calls == ["added"]


@pytest.mark.usefixtures("loop_timers")
@Promise("replay-takes-same-path")
@pytest.mark.parametrize("limit", [by_wait_for, by_timeout, by_scope])
@once
async def test_no_fallback_of_nested_timeouts_overtakes_the_outermost(sim, limit):
    async def ship(run):
        await limit(partial(take, saga, run, "step", "express", 9), 2)
        return await limit(partial(take, saga, run, "step", "post", 0), 1)

    async def deliver(run):
        await take(saga, run, "step", "pack", 6)
        await limit(partial(ship, run), 4)
        return await take(saga, run, "step", "courier", 0)

    async def script(order, run):
        if not await limit(partial(deliver, run), 7):
            await take(saga, run, "step", "refund", 2)
        await run.sleep("rest", 4)

    saga = Saga(script, loop_of(limit), is_saga=True)
    await saga.start(sim)
    await trio.sleep(8)
    await saga.kill()
    await saga.end(60)
    assert saga.calls == ["pack", "refund"]


@pytest.mark.usefixtures("loop_timers")
@Promise("replay-takes-same-path")
@once
async def test_a_timer_that_cancels_nothing_wins_against_several_steps(sim):
    async def deliver(run):
        return [await take(saga, run, "step", name, 2) for name in "abc"]

    async def script(order, run):
        is_done = await by_shield(partial(deliver, run), 5)
        await take(saga, run, "step", "thank" if is_done else "apologize", 0)
        await run.sleep("rest", 10)

    saga = Saga(script, "asyncio", is_saga=True)
    await saga.start(sim)
    await saga.end()
    assert saga.calls == ["a", "b", "apologize", "c"]
    assert len(saga.attempts) > 1


@pytest.mark.usefixtures("loop_timers")
@once
async def test_a_divergence_beside_a_timer_names_the_remedy(sim, caplog):
    async def deliver(run):
        await take(saga, run, "step", "pack", 4)
        await saga.sleep(2)
        return True

    async def script(order, run):
        is_done = await by_shield(partial(deliver, run), 5)
        async with asyncio.timeout(9):
            await take(saga, run, "step", "thank" if is_done else "apologize", 0)
        await run.sleep("rest", 10)

    saga = Saga(script, "asyncio", is_saga=True)
    await saga.start(sim)
    await trio.sleep(20)
    assert "use run.sleep()" in events(caplog, "task_stuck")[0].getMessage()
    assert saga.calls == ["pack", "apologize"]


@once
async def test_a_wait_for_a_step_that_a_deploy_has_removed_trips_no_timeout(sim):
    async def deliver(run):
        return [await take(saga, run, "step", name, 2) for name in "abc"]

    async def old(order, run):
        await by_shield(partial(deliver, run), 5)
        await take(saga, run, "step", "apologize", 0)
        await run.sleep("rest", 10)

    saga = Saga(old, "asyncio")
    await saga.start(sim)
    await trio.sleep(7)
    assert saga.calls == ["a", "b", "apologize", "c"]
    saga.script = lambda _, run: by_timeout(partial(deliver, run), 7)
    await saga.kill()
    assert (await saga.end()).result == ["a", "b", "c"]


@pytest.mark.usefixtures("loop_timers")
@Promise("replay-takes-same-path")
@pytest.mark.parametrize("limit", [by_timeout, by_scope])
@once
async def test_no_branch_begins_a_step_that_a_timeout_has_ruled_out(sim, limit):
    async def ship(run):
        await saga.sleep(2)
        await take(saga, run, "step", "post", 0)

    async def deliver(run):
        await take(saga, run, "step", "pack", 4)
        await saga.together(partial(ship, run), partial(run.sleep, "insure", 9))
        return True

    async def script(order, run):
        if not await limit(partial(deliver, run), 5):
            await take(saga, run, "step", "refund", 2)
        await run.sleep("rest", 4)

    saga = Saga(script, loop_of(limit), is_saga=True)
    await saga.start(sim)
    await trio.sleep(6)
    await saga.kill()
    await saga.end()
    assert saga.calls == ["pack", "refund"]


@pytest.mark.usefixtures("loop_timers")
@pytest.mark.parametrize(
    ("limit", "seconds", "waits"),
    [(by_timeout, 100, 3), (by_scope, 100, 3), (by_timeout, None, 0)],
)
@once
async def test_a_step_awaits_a_longer_timeout_only_for_the_former_time(
    sim, limit, seconds, waits
):
    async def deliver(run):
        await take(saga, run, "step", "pack", 1)
        await saga.sleep(2 if run.attempt == 1 else 0)
        began = sim.now
        await take(saga, run, "step", "ship", 0)
        return sim.now - began

    async def old(_, run):
        await limit(partial(deliver, run), 2.5)
        await run.sleep("rest", 100)

    async def new(_, run):
        saga.calls.append(await limit(partial(deliver, run), seconds))

    saga = Saga(old, loop_of(limit), is_saga=True)
    await saga.start(sim)
    await trio.sleep(3)
    saga.script = new
    await saga.kill()
    await saga.end()
    assert saga.calls[:2] == ["pack", "ship"]
    assert waits <= saga.calls[2] < waits + (1.1 if waits else 0.1)


@pytest.mark.parametrize(
    ("timer", "longest", "waits"),
    [("outer", 9, 3), ("inner", 9, 2), ("outer", 0.5, 0.5), (None, 9, 0)],
)
@once
async def test_an_outcome_awaits_a_removed_step_for_the_time_that_its_timer_has_gained(
    sim, monkeypatch, timer, longest, waits
):
    async def deliver(run):
        await take(saga, run, "step", "a", 1)
        last = partial(take, saga, run, "step", "b", 2)
        await by_timeout(last, 100 if timer == "inner" else None)

    async def old(_, run):
        await take(saga, run, "step", "before", 1)
        await by_shield(partial(deliver, run), 2)
        await run.sleep("apologize", 100)

    async def new(_, run):
        await take(saga, run, "step", "before", 1)
        began = sim.now
        await by_timeout(partial(deliver, run), 100 if timer == "outer" else None)
        return sim.now - began

    monkeypatch.setattr(delayed_steps, "LONGEST_WAIT", longest)
    saga = Saga(old, "asyncio")
    await saga.start(sim)
    await trio.sleep(4.5)
    saga.script = new
    await saga.kill()
    assert (await saga.end()).result == pytest.approx(waits, abs=0.1)


@once
async def test_each_outcome_waits_only_for_the_timers_before_it(sim):
    async def script(_, run):
        async def branch(name, delay, seconds):
            await asyncio.sleep(delay)
            await take(saga, run, "step", name, seconds)
            ends[name] = sim.now - began

        began = sim.now
        times = {"a": (0, 0.8), "b": (0, 1.4), "c": (0, 3), "x": (1, 0), "y": (2, 0)}
        await asyncio.gather(*(branch(name, *each) for name, each in times.items()))
        await run.sleep("rest", 1)

    saga, ends = Saga(script, "asyncio"), {}
    await saga.start(sim)
    await trio.sleep(3.5)
    ends.clear()
    await saga.kill()
    await saga.end()
    assert "".join(ends) == "axbyc"
    assert [*ends.values()] == pytest.approx([0, 1, 1, 2, 2], abs=0.1)


@pytest.mark.usefixtures("loop_timers")
@Promise("replay-takes-same-path")
@pytest.mark.parametrize("has_sibling", [False, True])
@pytest.mark.parametrize("outer", [100, None])
@once
async def test_no_branch_trips_its_timeout_to_await_another(sim, has_sibling, outer):
    async def deliver(run):
        await take(saga, run, "step", "pack", 0.5)
        await saga.sleep(9 if run.attempt == 1 else 0.1 * has_sibling)
        ship = partial(take, saga, run, "step", "ship", 0)
        await saga.together(partial(by_timeout, ship, 0.5 if outer else None))

    async def script(_, run):
        siblings = [asyncio.create_task(run.sleep("beside", 4))] if has_sibling else []
        began = sim.now
        await by_timeout(partial(deliver, run), 1 if run.attempt == 1 else outer)
        took = sim.now - began
        await run.sleep("rest", 2)
        await asyncio.gather(*siblings)
        return took

    saga = Saga(script, "asyncio", is_saga=True)
    await saga.start(sim)
    await trio.sleep(1.5)
    await saga.kill()
    assert (await saga.end()).result < 0.9
    assert saga.calls == ["pack", "ship"]
