"""Races, timeouts and failures of concurrent steps end at each start as at the first."""

import asyncio  # noqa: TID251
import random
from contextlib import suppress
from functools import partial

import pytest
import trio

from clusterkit import Rejected, aio
from clusterkit.errors import CallError
from clusterkit.sagas.concurrency import running_tries
from tests.fronts.aio.running import until
from tests.promises import Promise

from .saga_parts import (
    act,
    by_nursery,
    by_scope,
    by_shield,
    by_timeout,
    by_wait_for,
    loop_of,
    refuse,
    take,
)
from .sagas import STORE, Saga, events, on_both_loops, once


async def nested(saga, depth, function):
    results = []

    async def inner():
        results.append(await nested(saga, depth - 1, function))

    if not depth:
        return await function()
    await saga.together(inner)
    return results[0]


def random_branches(saga, run, seed, slow):
    rng, branches = random.Random(seed), []
    for name in "abcd":
        verb = rng.choice(["step", "step", "update", "until", "sleep"])
        seconds = 0 if verb == "update" else rng.choice([0, slow, slow])
        branch = partial(take, saga, run, verb, f"{name} {seed}", seconds)
        branches.append(partial(nested, saga, rng.randrange(5), branch))
    return branches


async def by_wait(branches):
    tasks = [asyncio.create_task(branch()) for branch in branches]
    done, _ = await asyncio.wait(tasks, return_when="FIRST_COMPLETED")
    return sorted(task.result() for task in done)


async def by_as_completed(branches):
    tasks = [asyncio.create_task(branch()) for branch in branches]
    return [await each for each in asyncio.as_completed(tasks)]


async def by_cancel(function, seconds):
    task = asyncio.create_task(function())
    await asyncio.wait([task], timeout=seconds)
    return None if task.cancel() else task.result()


RACES = [by_wait, by_as_completed, by_nursery]
TIMEOUTS = [by_wait_for, by_timeout, by_shield, by_cancel, by_scope]


@Promise("replay-takes-same-path")
@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("race", RACES)
@once
async def test_a_race_keeps_its_winners(sim, race, seed):
    async def script(order, run):
        seen.append(await race(random_branches(saga, run, seed, 0.5)))
        await run.sleep("rest", 4)

    saga, seen = Saga(script, loop_of(race)), []
    await saga.start(sim)
    await trio.sleep(2)
    await saga.kill()
    assert (await saga.end()).outcome == "done"
    assert seen == [seen[0]] * 2
    assert len(saga.calls) == len(set(saga.calls))


@Promise("replay-takes-same-path")
@pytest.mark.parametrize(
    "verb",
    ["step", "update", "until", "sleep"],
)
@pytest.mark.parametrize("limit", TIMEOUTS)
@once
async def test_a_timeout_comes_at_each_start(sim, limit, verb):
    async def script(order, run):
        first = partial(take, saga, run, verb, "first", 0 if seen else 2)
        seen.append(await limit(first, 1))
        await run.step("fallback", saga.effect, "fallback")
        await run.sleep("rest", 4)

    saga, seen = Saga(script, loop_of(limit)), []
    await saga.start(sim)
    await trio.sleep(3)
    await saga.kill()
    assert (await saga.end()).outcome == "done"
    assert seen == [None, None]
    assert saga.calls == ["fallback"] or limit is by_shield


@pytest.mark.usefixtures("loop_timers")
@Promise("replay-takes-same-path")
@pytest.mark.parametrize("limit", [by_timeout, by_wait_for])
@pytest.mark.parametrize("inner", ["sleep", "timeout"])
@pytest.mark.parametrize("killed_at", [3, 5])
@once
async def test_a_timeout_around_several_steps_expires_at_the_same_place(
    sim, limit, inner, killed_at
):
    async def deliver(run):
        await take(saga, run, "step", "pack", 2)
        if inner == "sleep":
            await asyncio.sleep(1)
        else:
            await by_timeout(partial(take, saga, run, "step", "ask", 9), 1)
        return await take(saga, run, "step", "ship", 0)

    async def script(order, run):
        if not await limit(partial(deliver, run), 2.5):
            await by_wait_for(partial(take, saga, run, "step", "refund", 1), 2)
        await run.sleep("rest", 4)

    saga = Saga(script, "asyncio", is_saga=True)
    await saga.start(sim)
    await trio.sleep(killed_at)
    await saga.kill()
    await saga.end()
    assert saga.calls == ["pack", "refund"]


@Promise("replay-takes-same-path")
@once
async def test_a_step_that_is_cancelled_during_its_commit_stays_cancelled(sim):
    async def script(order, run):
        seen.append(await by_timeout(partial(run.step, "a", slow_down), 0.2))
        saga.store.latency(0)
        await run.sleep("rest", 4)

    async def slow_down() -> str:
        saga.store.latency(0.5)
        return "a"

    saga, seen = Saga(script, "asyncio"), []
    await saga.start(sim)
    await trio.sleep(3)
    assert saga.steps()["a"].status == "done"
    await saga.kill()
    await saga.end()
    assert seen == [None, None]


@Promise("parking-changes-nothing")
@once
async def test_a_cancellation_with_no_step_after_it_outlasts_parking(sim):
    async def script(order, run):
        first = partial(take, saga, run, "step", "a", 2 * (len(saga.attempts) == 1))
        return await asyncio.gather(by_timeout(first, 1), run.sleep("rest", 12))

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    await trio.sleep(2)
    await saga.parked()
    assert (await saga.end()).result == [None, None]


@pytest.mark.usefixtures("loop_timers")
@Promise("stored-work-survives")
@on_both_loops
@once
async def test_a_step_that_a_bug_has_cancelled_runs_after_the_rollback(sim, loop):
    async def script(order, run):
        async def buggy():
            await saga.sleep(0.5)
            assert len(saga.attempts) > 1

        await saga.together(buggy, partial(take, saga, run, "step", "a", 1))

    saga = Saga(script, loop, is_saga=True)
    await saga.start(sim)
    assert (await saga.end()).outcome == "done"
    assert saga.calls == ["a"]


@pytest.mark.usefixtures("loop_timers")
@Promise("bug-makes-saga-stuck")
@pytest.mark.parametrize("remedy", [None, "retry", "rollback"])
@once
async def test_a_deploy_that_removes_a_timeout_is_a_divergence(sim, caplog, remedy):
    async def script(order, run):
        await by_timeout(partial(take, saga, run, "step", "a", 2), seconds)
        await run.sleep("rest", 4)

    saga, seconds = Saga(script, "asyncio", is_saga=bool(remedy)), 1
    await saga.start(sim)
    with trio.fail_after(4):
        while "cancelled" not in str(saga.steps()):  # until the store has the timeout
            await trio.sleep(0.1)
    seconds = None
    await saga.kill()
    await trio.sleep(80)  # the replay checks every 15 s whether a minute has passed
    [line] = events(caplog, "task_stuck" if remedy else "task_diverged")
    assert "was cancelled at an earlier start" in line.getMessage()
    assert saga.calls == ([] if remedy else ["a"])
    if remedy == "retry":
        assert await saga.repair("retry")
    elif remedy == "rollback":
        seconds = 1
        await saga.kill()
    assert (await saga.end()).outcome == "done"
    assert saga.calls == ([] if remedy == "rollback" else ["a"])


@pytest.mark.parametrize("later", ["cba", "c", "xca"])
@pytest.mark.parametrize("limit", [by_timeout, by_scope])
@once
async def test_a_deploy_may_remove_and_reorder_concurrent_steps(sim, limit, later):
    async def branch(run, name, delay):
        await saga.sleep(delay)
        await take(saga, run, "step", name, 1)

    async def script(order, run):
        if run.attempt == 1:
            await saga.together(
                *(partial(branch, run, name, n / 4) for n, name in enumerate("abc"))
            )
        for name in later * (run.attempt > 1):
            assert await limit(partial(take, saga, run, "step", name, 1), 1.5)
        await run.sleep("rest", 4)

    saga = Saga(script, loop_of(limit))
    await saga.start(sim)
    await trio.sleep(3)
    await saga.kill()
    assert (await saga.end()).outcome == "done"
    assert sorted(saga.calls) == sorted({*"abc", *later})


@Promise("steps-wait-for-cancelled-try")
@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("verb", ["step", "update"])
@once
async def test_a_compensation_waits_for_running_tries(sim, verb, is_killed):
    async def script(order, run):
        with suppress(Rejected):
            await asyncio.gather(
                run.step("flight", refuse, saga, 1), take(saga, run, "step", "hotel", 3)
            )
        assert not saga.calls
        await take(saga, run, verb, "undo", 0)

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    if is_killed:
        await trio.sleep(2)
        await saga.kill()
    assert (await saga.end()).outcome == "done"
    assert saga.calls == ["hotel", "undo"]


@Promise("steps-wait-for-cancelled-try")
@pytest.mark.parametrize("form", ["awaited", "not awaited", "group"])
@once
async def test_on_asyncio_a_step_waits_for_a_cancelled_branch_that_is_awaited(
    sim, form
):
    async def email() -> None:
        try:
            await asyncio.sleep(60)
        finally:
            await asyncio.sleep(3)
            saga.calls.append("email")

    async def script(order, run):
        async with asyncio.TaskGroup() as group:
            create_task = (group if form == "group" else asyncio).create_task
            loser = create_task(run.step("email", email))
            await take(saga, run, "step", "sms", 1)
            loser.cancel()
        if form == "awaited":
            await asyncio.wait([loser])
        await take(saga, run, "step", "next", 0)

    saga = Saga(script, "asyncio", is_saga=True)
    await saga.start(sim)
    assert (await saga.end()).outcome == "done"
    rest = ["next", "email"] if form == "not awaited" else ["email", "next"]
    assert saga.calls == ["sms", *rest]


@once
async def test_a_compensation_does_not_wait_for_a_step_that_pauses(sim):
    async def down() -> None:
        await asyncio.sleep(2)
        raise OSError

    async def script(order, run):
        with suppress(Rejected):
            await asyncio.gather(run.step("a", refuse, saga, 1), run.step("b", down))
        return await take(saga, run, "step", "undo", 0)

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    assert (await saga.end()).result == "undo"


@Promise("steps-wait-for-cancelled-try")
@pytest.mark.parametrize("outcome", ["done", "failed", "cancelled"])
@once
async def test_the_hook_waits_for_running_tries(sim, outcome):
    async def script(order, run):
        hotel = asyncio.create_task(take(saga, run, "step", "hotel", 12))
        await asyncio.wait([hotel], timeout=2)
        if outcome == "failed":
            raise Rejected

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    if outcome == "cancelled":
        await trio.sleep(1)
        await saga.call("cancel")
    assert (await saga.end()).outcome == outcome
    assert saga.calls == ["hotel"]


@pytest.mark.parametrize("end", ["cancel", "stop"])
@once
async def test_a_try_that_hangs_holds_up_no_cancel_and_no_shutdown(sim, caplog, end):
    async def script(order, run):
        await by_shield(partial(take, saga, run, "step", "a", 1000), 1)

    saga = Saga(script, "asyncio", grace=1)
    await saga.start(sim)
    await trio.sleep(2)
    with trio.fail_after(5):
        if end == "cancel":
            await saga.call("cancel")
            await saga.end()
        else:
            await sim.stop("a")
    assert not events(caplog, "task_abandoned")


@once
async def test_a_long_wait_for_a_try_is_logged(sim, caplog):
    saga = Saga(
        lambda _, run: by_shield(partial(take, saga, run, "step", "a", 65), 1),
        "asyncio",
    )
    await saga.start(sim)
    await trio.sleep(60.5)
    assert not events(caplog, "step_left_running")
    await trio.sleep(1)
    [line] = events(caplog, "step_left_running")
    assert "step=a" in line.getMessage()
    await saga.end(within=5)


@pytest.mark.parametrize("compensates", [False, True])
@once
async def test_a_plain_task_outlasts_a_try_that_never_ends(sim, compensates):
    async def script(order, run):
        await by_shield(partial(take, saga, run, "step", "listen", 10**6), 1)
        if compensates:
            with suppress(Rejected):
                await run.step("book", refuse, saga, 0)
            await take(saga, run, "step", "undo", 0)

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    await trio.sleep(300.5)
    assert not saga.calls + saga.ends
    assert (await saga.end(within=1)).outcome == "done"


@pytest.mark.usefixtures("loop_timers")
@Promise("replay-takes-same-path")
@pytest.mark.parametrize("run_in", ["loop", "thread"])
@pytest.mark.parametrize("library", ["asyncio", "uvloop"])
def test_a_real_node_repeats_races_and_timeouts(library, run_in, tmp_path):
    async def slow() -> str:
        await saga.sleep(0 if seen else 3600)
        return "slow"

    async def hotel(failed) -> str:
        await failed.wait()
        return await act(saga, "hotel", 0.05)

    async def script(order, run):
        results = []
        for form in RACES + TIMEOUTS:
            if loop_of(form) != saga.loop or form is by_shield:
                continue
            if form in TIMEOUTS:
                results.append(await form(partial(run.step, form.__name__, slow), 0.05))
                continue
            for seed in range(5):
                results.append(
                    await form(
                        random_branches(saga, run, f"{form.__name__}{seed}", 0.01)
                    )
                )
        if saga.loop == "asyncio":
            failed = asyncio.Event()
            with suppress(Rejected):
                await asyncio.gather(
                    run.step("flight", refuse, saga, 0),
                    run.step("hotel", hotel, failed),
                )
            failed.set()
        await take(saga, run, "step", "undo", 0)
        seen.append(results)
        await run.until("again", lambda: len(seen) == 2)

    async def main():
        options = {
            "entities": [saga.cls],
            "store": str(tmp_path / STORE),
            "run_in": run_in,
        }
        cluster = aio.create_cluster(
            "a", host="127.0.0.1", port=0, cookie="t", **options
        )
        async with asyncio.timeout(60), cluster as saga.node:
            await saga.call("begin")
            await until(lambda: seen)
            with pytest.raises(CallError):
                await saga.call("crash")
            await until(lambda: saga.ends)

    saga, seen = (
        Saga(script, "asyncio" if run_in == "loop" else "trio", is_saga=True),
        [],
    )
    pytest.importorskip(library).run(main())
    assert seen == [seen[0]] * 2
    assert saga.calls[-1] == "undo"
    assert len(saga.calls) == len(set(saga.calls))


@Promise("cancel-stops-task")
@once
async def test_a_try_that_gather_has_left_behind_ends_with_a_cut_saga(sim):
    async def refuse() -> None:
        raise Rejected

    async def script(order, run):
        hotel = run.step("hotel", act, saga, "hotel", 5)
        with suppress(Rejected):
            await asyncio.gather(hotel, run.step("flight", refuse))
        await run.step("refund", act, saga, "refund")

    saga = Saga(script, "asyncio", is_saga=True)
    await saga.start(sim)
    await trio.sleep(1)
    await saga.call("remove")
    await trio.sleep(10)
    assert saga.calls == []


@once
async def test_a_step_notes_that_it_follows_the_one_before_it_in_its_branch(sim):
    async def script(_, run):
        async def branch():
            await saga.sleep(0.1)
            for name in "abc":
                await run.step(name, saga.effect, name)

        await saga.together(lambda: run.sleep("beside", 60), branch)

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    await trio.sleep(1)
    assert all(saga.steps()[name].notes.follows for name in "bc")


@pytest.mark.parametrize("order", [None, "damaged"])
@once
async def test_a_step_that_is_stored_without_its_order_returns(sim, order):
    async def script(_, run):
        paid = await run.step("pay", saga.effect, "pay")
        await saga.sleep(2)
        return paid, await run.step("ship", saga.effect, "ship")

    saga = Saga(script)
    await saga.start(sim)
    await trio.sleep(1)
    data = saga.steps()["pay"].noted(order=order).encode()
    saga.store.execute("update ck_answer set data = :x where id like 's%'", x=data)
    await saga.kill()
    assert (await saga.end()).result == ("pay", "ship")
    assert saga.calls == ["pay", "ship"]


@pytest.mark.usefixtures("loop_timers")
@Promise("steps-wait-for-cancelled-try")
@once
async def test_a_saga_outwaits_the_limit_of_a_plain_task(sim, monkeypatch):
    monkeypatch.setattr(running_tries, "WARN_AFTER", 1)
    monkeypatch.setattr(running_tries, "NON_SAGA_WAIT_LIMIT", 2)

    def script(_, run):
        return by_shield(partial(take, saga, run, "step", "a", 5), 1)

    saga = Saga(script, "asyncio", is_saga=True)
    await saga.start(sim)
    await saga.end()
    assert saga.calls == ["a"]
