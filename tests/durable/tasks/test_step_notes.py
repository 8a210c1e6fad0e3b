"""The fields and notes of stored steps are those of the store format."""

import asyncio  # noqa: TID251
from contextlib import suppress
from datetime import timedelta
from functools import partial

import pytest
import trio

from clusterkit import Rejected, RetryAfter, StepFailed, now
from clusterkit.errors import ConfigError
from clusterkit.sagas.steps import quota

from .saga_parts import by_scope, by_timeout, loop_of, noted, take
from .sagas import DAY, Saga, events, once


async def stored(sim, script, seconds, loop="asyncio", **options):
    """Return a task that has run a script, and keeps its steps."""

    async def rests(_, run):
        await script(saga, run)
        await run.sleep("rest", DAY)

    saga = Saga(rests, loop, **options)
    await saga.start(sim, begins=False)
    await trio.sleep(1)  # so that its start is not the origin of the clock
    await saga.call("begin")
    await trio.sleep(seconds)
    return saga


def fail(error) -> None:
    raise error


@once
async def test_a_finished_step_has_its_failed_tries_and_no_next_one(sim, caplog):
    async def script(_, run):
        def flaky() -> None:
            if run.try_number == 1:
                raise RetryAfter(0.5)

        await run.step("done", flaky)
        with suppress(Rejected):
            await run.update("rejected", fail, Rejected("no"))
        with suppress(StepFailed):
            await run.step("failed", fail, RetryAfter(0.5), tries=3)
        await run.until("timed out", flaky, timeout=1)

    saga = await stored(sim, script, 3.5)
    assert {
        name: (
            s.status,
            s.verb,
            round(s.took / 5e5) / 2,
            s.tries,
            s.retry,
            s.error_type,
        )
        for name, s in saga.steps().items()
    } == {
        "done": ("done", "step", 0.5, 1, 0, "RetryAfter"),
        "rejected": ("rejected", "update", 0, 1, 0, "Rejected"),
        "failed": ("failed", "step", 1, 3, 0, "RetryAfter"),
        "timed out": ("timed out", "until", 1, 1, 0, "RetryAfter"),
        "rest": ("open", "sleep", 0, 0, 0, ""),
    }
    assert not any(noted(saga, note) for note in ("order", "after", "cancelled"))
    [line] = events(caplog, "step_failed")
    assert (line.levelname, line.fields["step"], line.fields["tries"]) == (
        "WARNING",
        "failed",
        3,
    )
    assert not line.fields.get("message_id")


@once
async def test_a_step_has_the_milliseconds_of_its_last_ten_failures(sim):
    async def script(_, run):
        with suppress(StepFailed):
            await run.step("a", fail, RetryAfter(0.3), tries=12)

    step = (await stored(sim, script, 5)).steps()["a"]
    assert step.notes.failed == pytest.approx(range(600, 3301, 300), rel=0.2)
    assert step.notes.failed[-1] == step.took // 1000


@once
async def test_a_clock_that_is_behind_makes_no_negative_times(sim):
    saga = Saga(lambda _, run: run.step("a", fail, OSError()))
    await saga.start(sim, begins=False)
    saga.store.set_clock(-DAY)
    await saga.call("begin")
    await trio.sleep(0.2)
    step = saga.steps()["a"]
    assert (step.took, step.notes.failed) == (0, [0])


@once
async def test_a_group_with_one_error_is_stored_as_that_error(sim):
    async def script(_, run):
        for errors in [OSError()], [OSError(), ValueError()]:
            with suppress(StepFailed):
                group = ExceptionGroup("", errors)
                await run.step(str(len(errors)), fail, group, tries=1)

    steps = (await stored(sim, script, 1)).steps()
    assert [steps[name].error_type for name in "12"] == ["OSError", "ExceptionGroup"]


@once
async def test_a_datetime_and_a_refused_result_are_marked(sim, monkeypatch):
    def large() -> str:
        monkeypatch.setattr(quota, "MAX_RESULT", 0)
        return "x" * 2000

    async def script(_, run):
        await run.sleep("datetime", now() - timedelta(1))
        with suppress(StepFailed):
            await run.step("large", large)

    saga = await stored(sim, script, 1)
    assert noted(saga, "absolute") == {"datetime": True}
    assert noted(saga, "full") == {"large": True}


@pytest.mark.usefixtures("loop_timers")
@pytest.mark.parametrize("limit", [by_timeout, by_scope])
@once
async def test_a_timeout_is_noted_at_the_step_in_it_and_the_first_after_it(sim, limit):
    async def script(saga, run):
        async def deliver():
            for name, seconds in {"a": 0.5, "b": 0.5, "slow": 9}.items():
                await take(saga, run, "step", name, seconds)

        await limit(deliver, 2.5)
        await take(saga, run, "step", "refund", 0)
        await limit(partial(take, saga, run, "step", "alone", 9), 1)

    saga = await stored(sim, script, 4, loop_of(limit), is_saga=True)
    assert noted(saga, "expired") == {"refund": [2, 3]}
    assert noted(saga, "cancelled") == {"slow": 3, "alone": 4}
    first, slow = saga.steps()["a"], saga.steps()["slow"]
    assert [slow.began - first.began, slow.took] == pytest.approx([1e6, 1.5e6], abs=1e5)


@once
async def test_branches_have_their_order_and_what_has_begun_them(sim):
    async def script(saga, run):
        async def branch():
            await take(saga, run, "step", "b", 0.5)
            await take(saga, run, "step", "c", 0.5)
            await saga.sleep(0.01)
            await take(saga, run, "step", "d", 0.5)
            await saga.sleep(0.05)
            await take(saga, run, "step", "e", 1)

        await take(saga, run, "step", "a", 0)
        await saga.sleep(0.5)
        await saga.together(partial(take, saga, run, "step", "beside", 2), branch)

    saga = await stored(sim, script, 2.3)
    assert noted(saga, "after") == {"e": 4}  # while its try runs
    await trio.sleep(1.5)
    assert noted(saga, "after") == {"e": 4}
    assert noted(saga, "order") == {"b": 1, "c": 2, "d": 3, "beside": 4, "e": 5}
    assert noted(saga, "follows") == {"c": True, "d": True}
    own = {name for name, origin in noted(saga, "origin").items() if origin[1]}
    assert own == {"a", "rest"}


@once
async def test_a_branch_follows_a_step_with_the_first_order(sim):
    async def script(saga, run):
        async def branch():
            for name in "ab":
                await take(saga, run, "step", name, 0.1)

        await asyncio.gather(run.sleep("beside", 9), branch())

    assert noted(await stored(sim, script, 1), "follows") == {"b": True}


@once
async def test_a_task_can_react_between_the_first_four_outcomes_of_a_commit(sim):
    async def script(saga, run):
        async def slow_down() -> None:
            await saga.sleep(0.5)
            saga.store.latency(0.2)

        steps = (take(saga, run, "step", name, 0.6) for name in "abcdef")
        await asyncio.gather(run.step("first", slow_down), *steps)

    saga = await stored(sim, script, 3)
    order = noted(saga, "order")
    assert {order[name] for name in noted(saga, "follows")} == {5, 6}


@once
async def test_a_plain_task_notes_no_timer_and_a_mistake_is_no_cancellation(sim):
    async def script(saga, run):
        with suppress(ConfigError):
            await run.step("cannot be stored", Exception)
        with trio.move_on_after(0.5):
            await take(saga, run, "step", "a", 0)
            await trio.sleep_forever()

    saga = await stored(sim, script, 1, "trio")
    assert ({*saga.steps()}, noted(saga, "expired")) == ({"a", "rest"}, {})


@pytest.mark.usefixtures("loop_timers")
@pytest.mark.parametrize("limit", [by_timeout, by_scope])
@once
async def test_only_a_timeout_that_expires_is_noted_and_also_in_a_branch(sim, limit):
    async def script(saga, run):
        async def deliver(name, seconds):
            await take(saga, run, "step", name, 0)
            await saga.sleep(seconds)

        await limit(partial(deliver, "in time", 0.2), 0.5)
        await limit(partial(deliver, "late", 9), 0.5)
        await saga.together(partial(take, saga, run, "step", "refund", 9))

    saga = await stored(sim, script, 1, loop_of(limit), is_saga=True)
    assert noted(saga, "expired") == {"refund": [2, 1]}
