"""A timer around several steps decides as at first, though stored steps take no time."""

import asyncio  # noqa: TID251
from functools import partial

import pytest
import trio

from .sagas import Saga, events, once
from .test_step_order import by_scope, by_shield, by_timeout, by_wait_for, loop_of, take


@pytest.mark.long_cases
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


@pytest.mark.long_cases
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


@pytest.mark.long_cases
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


@pytest.mark.long_cases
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
