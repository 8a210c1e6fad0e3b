"""Steps in the branches of a task, and beside cancellations and interruptions."""

import asyncio  # noqa: TID251
import gc

import pytest
import trio

from clusterkit import StepFailed, aio
from clusterkit.inspection import ending
from clusterkit.runtime.process.tasks.run import NoTurn
from clusterkit.sagas.steps import quota as step_quota
from tests.fronts.aio.running import HERE, on_asyncio, until
from tests.promises import Promise

from .sagas import Saga, events, on_both_loops, once


class Panic(BaseException):
    """What a Rust extension raises."""


@Promise("replay-takes-same-path")
@once
async def test_a_sleep_that_has_lost_a_race_does_not_win_it_at_a_later_start(sim):
    async def script(order, run):
        approval = asyncio.create_task(run.until("ok", lambda: bool(order.state.items)))
        timer = asyncio.create_task(run.sleep("late", 15))
        _, [loser] = await asyncio.wait(
            [approval, timer], return_when="FIRST_COMPLETED"
        )
        loser.cancel()
        saga.calls.append("late" if timer.done() else "approved")
        await run.sleep("first", 20)
        await run.sleep("second", 20)

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    await (
        saga.parked()
    )  # the simulation fails if the error of a branch is not retrieved
    await saga.call("add", 1)
    await sim.skip(60)
    assert (await saga.end()).outcome == "done"
    assert saga.calls == ["approved"] * 3


@Promise("replay-takes-same-path")
@pytest.mark.parametrize("verb", ["step", "update"])
@once
async def test_a_new_step_does_not_let_a_cancelled_branch_begin(sim, verb):
    async def script(order, run):
        async def forwards():
            if run.attempt == 1:
                await saga.sleep(100)
            await getattr(run, verb)("ship", saga.effect, "ship")

        async def approval():
            await run.until("ok", lambda: False, timeout=1)
            raise TimeoutError

        if run.attempt > 1:
            await run.step("added", saga.effect, "added")
        try:
            await saga.together(forwards, approval)
        except* TimeoutError:
            await run.sleep("cool", 5)

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    await trio.sleep(2)
    await saga.kill()
    assert (await saga.end()).outcome == "done"
    assert saga.calls == ["added"]


@once
async def test_an_error_in_a_branch_that_parking_ends_is_reported(sim):
    async def branch(run):
        try:
            await run.sleep("long", 100)
        finally:
            raise ValueError

    async def script(order, run):
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: saga.calls.append(context))
        await asyncio.wait([asyncio.create_task(branch(run))])

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    await saga.parked()
    assert [type(context["exception"]) for context in saga.calls] == [ValueError]


@Promise("step-is-retried")
@pytest.mark.parametrize(
    ("loop", "verb", "error"),
    [
        ("asyncio", "step", asyncio.CancelledError),
        ("asyncio", "update", asyncio.CancelledError),
        ("trio", "step", Panic),
    ],
)
@once
async def test_an_error_that_is_no_exception_is_a_failed_try(
    sim, caplog, loop, verb, error
):
    async def flaky() -> int:
        saga.calls.append(verb)
        if len(saga.calls) == 1:
            raise error
        return 7

    saga = Saga(lambda _, run: getattr(run, verb)("a", flaky), loop)
    await saga.start(sim)
    assert (await saga.end()).result == 7
    [line] = events(caplog, "step_retried", "task_failed")
    assert error.__name__ in line.getMessage()


@Promise("step-is-retried")
@once
async def test_a_timeout_around_a_step_is_no_failed_try(sim):
    async def slow() -> None:
        saga.calls.append("slow")
        await asyncio.sleep(5)

    async def script(order, run):
        await asyncio.wait_for(run.step("a", slow), 1)

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    await trio.sleep(2)
    assert isinstance((await saga.end()).error, TimeoutError)
    assert saga.calls == ["slow"]


@once
async def test_steps_that_run_together_keep_the_limit_of_bytes(sim, monkeypatch):
    monkeypatch.setattr(step_quota, "MAX_RESULT", 10_000)

    async def script(order, run):
        steps = (run.step(str(n), saga.effect, "x" * 6000) for n in range(5))
        return await asyncio.gather(*steps, return_exceptions=True)

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    results = (await saga.end()).result
    refused = [one.message for one in results if isinstance(one, StepFailed)]
    assert len(refused) == 3
    assert all("of results already" in message for message in refused)


@on_both_loops
@once
async def test_ending_an_entity_in_an_update_does_not_end_its_task(sim, loop, caplog):
    async def script(order, run):
        async def hang_at_first() -> int:
            order.state.count += 1
            if run.attempt == 1:
                saga.calls.append(run)
                await saga.sleep(100)
            return order.state.count

        return await run.update("count", hang_at_first)

    saga = Saga(script, loop)
    await saga.start(sim)
    await trio.sleep(1)
    assert await ending.stop(saga.calls[0].tasks.activation, "an operator") == "work"
    assert (await saga.end()).result == 1
    assert not events(caplog, "task_failed")


async def wait_in_nested_branches(_, run):
    async def branch():
        await asyncio.gather(run.sleep("a", 20), run.sleep("b", 20))

    await asyncio.wait([asyncio.create_task(branch())])


@once
async def test_parking_leaves_no_error_in_a_branch_that_awaits_others(sim):
    saga = Saga(wait_in_nested_branches, "asyncio")
    await saga.start(sim)
    await saga.parked()
    assert (await saga.end()).outcome == "done"


@on_asyncio
async def test_asyncio_logs_only_the_real_errors_of_branches(tmp_path, caplog):
    saga = Saga(wait_in_nested_branches, "asyncio")
    options = {"entities": [saga.cls], "store": str(tmp_path / "app.db")}
    async with aio.create_cluster("a", **HERE, **options) as saga.node:
        await saga.call("begin")
        await until(lambda: saga.attempts)
        await saga.call("cancel")
        await until(lambda: saga.ends)
    asyncio.Future().set_exception(BaseExceptionGroup("real", [NoTurn(), OSError()]))
    gc.collect()
    [error] = [r.exc_info[1] for r in caplog.records if r.name == "asyncio"]
    assert error.message == "real"
