"""An `until` that takes a fact from the state returns it, whatever it races."""

import asyncio  # noqa: TID251
from functools import partial

import pytest
import trio

from clusterkit import Rejected
from tests.durable.tasks.saga_parts import (
    act,
    by_nursery,
    by_scope,
    by_timeout,
    by_wait_for,
    loop_of,
    refuse,
)
from tests.durable.tasks.sagas import Saga, events, on_both_loops, once
from tests.promises import Promise


async def by_wait(branches, timeout=None):
    """Return the results that are there when the first is."""
    tasks = [asyncio.create_task(branch()) for branch in branches]
    done, _ = await asyncio.wait(tasks, timeout=timeout, return_when="FIRST_COMPLETED")
    for task in tasks:
        task.cancel()
    return [task.result() for task in tasks if task in done]


def take(order, run, name):
    return run.until(name, lambda: order.state.items.pop(0))


async def check_nothing_is_lost(saga, taken, items, caplog):
    """Let the sagas start again. Each start gets the same, and the state has the rest."""
    await trio.sleep(6)
    await saga.kill()
    await saga.end(60)
    for key, starts in taken.items():
        _, left, _ = await saga.call("show", key=key)
        assert len(starts) > 1
        assert all(one == starts[0] for one in starts), key
        assert sorted([*filter(None, starts[0]), *left]) == items, key
    assert not events(caplog, "task_stuck")


@Promise("until-change-once")
@on_both_loops
@pytest.mark.parametrize("latency", [0.001, 1.5])
@once
async def test_the_losers_of_a_race_take_nothing(sim, loop, latency, caplog):
    race, taken = by_nursery if loop == "trio" else by_wait, {"k": []}

    async def script(order, run):
        got = []
        for n in range(2):
            got += await race([partial(take, order, run, f"{k} {n}") for k in "abc"])
        taken["k"].append(got)
        await run.sleep("rest", 10)

    await (saga := Saga(script, loop, is_saga=True)).start(sim, begins=False)
    for item in 1, 2, 3, 4:
        await saga.call("add", item)
    await saga.call("begin")
    saga.store.latency(latency)
    while not taken["k"]:
        await trio.sleep(1)
    saga.store.latency(0.001)
    await check_nothing_is_lost(saga, taken, [1, 2, 3, 4], caplog)
    assert taken["k"][0] == [1, 2]


async def sweep(sim, loop, compete, caplog):
    """Let a fact come at each moment around the end of its rival, with a slow store."""
    taken = {}

    async def script(order, run):
        got = []

        async def taking():
            got.append(await take(order, run, "fact"))

        try:
            await compete(saga, run, taking)
        except* (Rejected, TimeoutError):
            pass
        taken.setdefault(order.key, []).append(got)
        await run.sleep("rest", 10)

    async def play(key, delay):
        await saga.call("begin", key=key)
        await trio.sleep(delay)
        await saga.call("add", 1, key=key)

    await (saga := Saga(script, loop, is_saga=True)).start(sim, begins=False)
    saga.store.latency(0.2)
    async with trio.open_nursery() as nursery:
        for n in range(16):
            nursery.start_soon(play, str(n), 1.2 + n / 8)
    await check_nothing_is_lost(saga, taken, [1], caplog)
    assert {len(starts[0]) for starts in taken.values()} == {0, 1}


@Promise("until-change-once")
@on_both_loops
@pytest.mark.parametrize("rival", ["sleep", "timeout", "step", "failure"])
@once
async def test_no_fact_is_lost_to_a_stored_rival(sim, loop, rival, caplog):
    race = by_nursery if loop == "trio" else by_wait

    async def compete(saga, run, taking):
        if rival == "timeout":
            async with run.timeout("rival", 2):
                await taking()
        elif rival == "failure":
            await saga.together(taking, lambda: run.step("rival", refuse, saga, 2))
        elif rival == "sleep":
            await race([taking, lambda: run.sleep("rival", 2)])
        else:
            await race([taking, lambda: run.step("rival", act, saga, "rival", 2)])

    await sweep(sim, loop, compete, caplog)


async def by_wait_timeout(function, seconds):
    await by_wait([function], seconds)


async def by_trio_sleep(function, seconds):
    await by_nursery([function, partial(trio.sleep, seconds)])


@Promise("until-change-once")
@pytest.mark.parametrize(
    "form", [by_timeout, by_wait_for, by_wait_timeout, by_scope, by_trio_sleep]
)
@pytest.mark.usefixtures("older_runs")
@once
async def test_no_fact_is_lost_to_a_timer_of_the_loop(sim, form, caplog):
    loop = "trio" if form in (by_scope, by_trio_sleep) else "asyncio"
    await sweep(sim, loop, lambda saga, run, taking: form(taking, 2), caplog)


@Promise("hook-and-update-once")
@pytest.mark.parametrize("form", [by_timeout, by_scope])
@once
async def test_a_timer_of_the_loop_ends_a_loop_of_updates_between_two(sim, form):
    counts = []

    async def script(order, run):
        def count() -> int:
            order.state.count += 1
            return order.state.count

        async def repeat():
            for n in range(100):
                counts.append(await run.update(f"count {n}", count))

        await form(repeat, 1.1)

    await (saga := Saga(script, loop_of(form))).start(sim, begins=False)
    saga.store.latency(0.2)
    await saga.call("begin")
    await saga.end()
    assert 1 < counts[-1] < 10
    assert (await saga.call("show"))[2] == counts[-1]


@Promise("until-change-once")
@on_both_loops
@pytest.mark.parametrize("latency", [0.001, 1.5])
@once
async def test_each_of_many_conditions_takes_its_fact_in_few_tries(sim, loop, latency):
    tries, got = [], []

    async def script(order, run):
        def pop():
            tries.append(None)
            return order.state.items.pop(0)

        async def one(n):
            got.append(await run.until(f"fact {n}", pop))

        await saga.together(*(partial(one, n) for n in range(20)))

    await (saga := Saga(script, loop)).start(sim, begins=False)
    for item in range(1, 21):
        await saga.call("add", item)
    await saga.call("begin")
    saga.store.latency(latency)
    await saga.end(100)
    assert got == [*range(1, 21)]
    assert len(tries) <= 40
