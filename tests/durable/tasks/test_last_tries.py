"""A step and a task end with their last try or attempt, and not one before or after it."""

import pytest
import trio

from clusterkit import Rejected, RetryAfter, StepFailed
from clusterkit.errors import TaskGaveUp
from tests.durable.tasks.sagas import Saga, once
from tests.promises import Promise

ERROR, OTHER, BUG = ConnectionError, KeyError, NameError


@Promise("step-is-retried")
@pytest.mark.parametrize(
    ("options", "errors", "end"),
    [
        ({"tries": 3}, [ERROR, OTHER, ERROR], StepFailed),
        ({"tries": 3}, [ERROR, OTHER], None),
        ({"tries": 1}, [ERROR], StepFailed),
        ({"tries": 2}, [lambda: RetryAfter(1)] * 2, StepFailed),
        ({"tries": 2}, [BUG, ERROR, BUG], None),
        ({"tries": 2}, [BUG, ERROR, BUG, ERROR], StepFailed),
        ({"tries": 2, "fails_on": OSError}, [OTHER, ERROR, OTHER], None),
        ({"tries": 2, "fails_on": OSError}, [OTHER, ERROR, OTHER, ERROR], StepFailed),
        ({"tries": 2, "fails_on": (OTHER, BUG)}, [BUG, ERROR, OTHER], StepFailed),
        ({"tries": 1, "fails_on": ()}, [ERROR, ERROR, Rejected], Rejected),
        ({}, [ERROR, BUG, Rejected], Rejected),
    ],
)
@once
async def test_a_step_ends_with_its_last_try(sim, options, errors, end):
    async def pay() -> None:
        saga.calls.append("pay")
        if len(saga.calls) <= len(errors):
            error = errors[len(saga.calls) - 1]()
            raise error

    saga = Saga(lambda _, run: run.step("pay", pay, **options), is_saga=True)
    await saga.start(sim)
    error = (await saga.end()).error
    assert (error and type(error), len(saga.calls)) == (end, len(errors) + (not end))


@Promise("durable-task-restarts")
@Promise("only-crashes-use-attempts")
@pytest.mark.parametrize("deaths", [4, 5])
@once
async def test_a_task_has_five_attempts(sim, deaths):
    async def script(_, run):
        if run.attempt <= deaths:
            await trio.sleep_forever()

    await (saga := Saga(script, attempts=5)).start(sim)
    for n in range(1, deaths + 1):
        await trio.sleep(0.5)
        while len(saga.attempts) < n:
            await sim.skip(60)
        await saga.kill()
    await trio.sleep(0.5)
    while not saga.ends:
        await sim.skip(60)
    assert isinstance((await saga.end()).error, TaskGaveUp) == (deaths == 5)
    assert saga.attempts == [1, 2, 3, 4, 5]
