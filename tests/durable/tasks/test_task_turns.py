"""What a durable task sees of its own `run.turn()`."""

from contextlib import suppress
from traceback import format_exception

import pytest

from clusterkit import Rejected
from tests.durable.tasks.sagas import Saga, once


@pytest.mark.parametrize("is_saga", [False, True])
@once
async def test_a_rejection_leaves_a_turn_with_its_context_and_without_its_group(
    sim, is_saga
):
    async def script(_, run):
        for error in plain, ExceptionGroup("", [grouped]):
            try:
                async with run.turn():
                    raise error
            except Rejected as rejection:
                saga.calls.append(rejection)

    plain, grouped = Rejected("plain"), Rejected("grouped")
    plain.__context__ = grouped.__cause__ = KeyError("the reason")
    saga = Saga(script, is_saga=is_saga)
    await saga.start(sim)
    assert ((await saga.end()).outcome, saga.calls) == ("done", [plain, grouped])
    for error in saga.calls:
        assert "KeyError: 'the reason'" in "".join(format_exception(error))


@pytest.mark.parametrize("turn", ["reads", "is undone", "is in a step"])
@once
async def test_a_turn_that_no_start_would_apply_twice_lets_its_task_park(sim, turn):
    async def take(order, run) -> None:
        with suppress(Rejected):
            async with run.turn():
                order.state.count += turn != "reads"
                if turn == "is undone":
                    raise Rejected

    async def script(order, run):
        await (
            run.step("a", take, order, run)
            if turn == "is in a step"
            else take(order, run)
        )
        await run.sleep("rest", 100)

    await (saga := Saga(script)).start(sim)
    await saga.parked()


@once
async def test_a_task_sees_a_rejection_only_when_the_store_has_confirmed_its_turn(sim):
    async def script(_, run):
        if run.attempt == 1:
            saga.store.execute(
                "update ck_state set version = version + 1 where key = 'k'"
            )
        with suppress(Rejected):
            async with run.turn():
                raise Rejected
        saga.calls.append(run.attempt)

    await (saga := Saga(script)).start(sim)
    await saga.end()
    assert saga.calls == [2]
