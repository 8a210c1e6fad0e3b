"""How long a later start waits for the cancellation of a step."""

import asyncio  # noqa: TID251
from functools import partial

import pytest
import trio

from clusterkit.sagas.concurrency import cancelled_steps
from tests.waiting import until

from .saga_parts import by_timeout, noted, take
from .sagas import Saga, events, once


async def deployed(sim, script, **options):
    """Cancel the steps a and b after 2 s, and return when another script begins."""

    async def old(_, run):
        steps = (partial(take, saga, run, "step", name, 9) for name in "ab")
        await by_timeout(partial(saga.together, *steps), 1.9)
        await run.sleep("rest", 100)

    async def new(_, run):
        begun.set()
        await script(lambda name: run.step(name, saga.effect, name), run)

    saga, begun = Saga(old, "asyncio", **options), trio.Event()
    await saga.start(sim)
    await trio.sleep(2.5)
    saga.script = new
    await saga.kill()
    await begun.wait()
    return saga


@pytest.mark.usefixtures("loop_timers")
@once
async def test_they_are_overdue_after_a_minute_until_a_start_cancels_them(sim, caplog):
    async def script(step, run):
        await by_timeout(lambda: asyncio.gather(step("a"), step("b")), seconds)
        await run.sleep("rest", 100)

    seconds = None
    saga = await deployed(sim, script, is_saga=True)
    await trio.sleep(59.5)
    assert not events(caplog, "task_stuck")
    seconds = 3
    # Four pauses of 15 s may add up to just under a minute, by rounding.
    await until(lambda: events(caplog, "task_stuck"), 16)
    await trio.sleep(0.5)
    assert noted(saga, "overdue") == {"a": True, "b": True}
    await trio.sleep(6)
    assert (noted(saga, "overdue"), saga.calls) == ({}, [])
    assert noted(saga, "cancelled") == {"a": 2, "b": 2}


@once
async def test_the_minute_begins_anew_if_a_later_step_finds_a_timer(sim):
    async def script(step, _):
        async def later():
            await asyncio.sleep(1.5)
            await step("b")

        await asyncio.gather(step("a"), later(), asyncio.sleep(1.6))

    saga = await deployed(sim, script)
    await trio.sleep(61)
    assert not saga.calls
    await saga.end(16)
    assert sorted(saga.calls) == ["a", "b"]


@once
async def test_a_timer_with_another_purpose_does_not_hold_it_for_ever(sim, monkeypatch):
    monkeypatch.setattr(cancelled_steps, "OVERDUE_AFTER", 2)
    monkeypatch.setattr(cancelled_steps, "MAX_DELAY", 4.75)
    saga = await deployed(sim, lambda step, _: by_timeout(partial(step, "a"), 100))
    await trio.sleep(6.7)
    assert not saga.calls
    await trio.sleep(0.6)
    assert saga.calls == ["a"]


@once
async def test_a_cancellation_is_stored_when_the_other_branches_only_wait(sim):
    async def script(_, run):
        await asyncio.gather(
            by_timeout(partial(take, saga, run, "step", "a", 9), 0.5),
            take(saga, run, "step", "busy", 2.1),
            run.sleep("rest", 100),
        )

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    await trio.sleep(2)
    assert noted(saga, "cancelled") == {}
    await trio.sleep(0.8)
    assert noted(saga, "cancelled") == {"a": 1}
