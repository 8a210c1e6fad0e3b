"""A task that skips many stored steps shares the loop, and its races end as before."""

import asyncio  # noqa: TID251

import pytest
import trio

from clusterkit.sagas.concurrency import step_order
from tests.promises import Promise

from .sagas import Saga, on_both_loops, once

STEPS = 12


@on_both_loops
@pytest.mark.parametrize("verb", ["step", "sleep"])
@once
async def test_other_tasks_run_while_it_skips(sim, monkeypatch, loop, verb):
    monkeypatch.setattr(step_order, "YIELD_EVERY", 4)
    passed, seen = [], set()

    async def skip(run):
        for n in range(STEPS):
            args = (saga.effect, "") if verb == "step" else (0,)
            passed.append(await getattr(run, verb)(str(n), *args))

    async def watch():
        while saga.attempts == [1, 2] and len(passed) < STEPS:
            seen.add(len(passed))
            await saga.sleep(0)

    async def script(order, run):
        passed.clear()
        await saga.together(watch, lambda: skip(run))
        await run.sleep("nap", 3)

    saga = Saga(script, loop)
    await saga.start(sim)
    await trio.sleep(1)
    await saga.kill()
    assert (await saga.end()).outcome == "done"
    assert seen & {3, 7}  # trio runs the tasks of one round in any order
    assert seen <= {0, 3, 7, 11}


@Promise("replay-takes-same-path")
@once
async def test_a_loser_does_not_run_while_the_winner_skips(sim, monkeypatch):
    monkeypatch.setattr(step_order, "YIELD_EVERY", 1)

    async def winner(run):
        for n in range(60):
            await run.sleep(str(n), 0)

    async def slow() -> None:
        saga.calls.append("loser")
        await asyncio.sleep(100)

    async def script(order, run):
        branches = map(asyncio.create_task, [run.step("slow", slow), winner(run)])
        _, [loser] = await asyncio.wait(branches, return_when="FIRST_COMPLETED")
        loser.cancel()
        await run.sleep("nap", 4)

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    await trio.sleep(3)
    saga.store.latency(0)
    await saga.kill()
    assert (await saga.end()).outcome == "done"
    assert saga.calls == ["loser"]


@once
async def test_only_the_first_new_step_waits_for_the_stored_ones(sim):
    async def script(_, run):
        await run.sleep("stored", 0)
        await asyncio.sleep(2)
        for name in "abc":
            asyncio.get_running_loop().call_soon(saga.calls.append, "-")
            await run.step(name, saga.effect, name)

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    await trio.sleep(1)
    await saga.kill()
    await saga.end()
    assert "".join(saga.calls) == "-ab-c-"
