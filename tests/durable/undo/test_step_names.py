"""The name of a step does not decide whether it is undone."""

from contextlib import suppress

import pytest
import trio

from clusterkit import Undo
from clusterkit.testing import simulated
from tests.durable.tasks.sagas import Saga
from tests.promises import Promise

undone = []


async def book(_name: str) -> None:
    await trio.sleep(2)


def release(_: Undo[None], name: str) -> None:
    undone.append(name)


@Promise("abandoned-step-is-undone")
@pytest.mark.parametrize("name", ["book", ""])
@simulated(seeds=[0])
async def test_a_step_that_loses_to_a_deadline_is_undone(sim, name):
    async def script(_, run):
        with suppress(TimeoutError):
            async with run.timeout("deadline", 1):
                await run.step(name, book, name, undo=release)

    undone.clear()
    saga = Saga(script, is_saga=True, undo=True)
    await saga.start(sim)
    assert (await saga.end()).outcome == "done"
    assert undone == [name]
