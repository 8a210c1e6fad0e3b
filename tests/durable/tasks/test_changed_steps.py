"""A later start finds a stored step that does not fit its verb or function."""

import pytest
import trio

from clusterkit import Undo

from .sagas import DAY, Saga, events, once


async def deployed(sim, old, new):
    async def script(_, run):
        await old(run)
        await run.sleep("rest", DAY)

    await (saga := Saga(script)).start(sim)
    await trio.sleep(0.5)
    saga.script = lambda _, run: new(run)
    await saga.kill()
    await saga.call("show")
    return saga


@once
async def test_an_open_step_of_another_verb_leaves_no_deadline(sim):
    saga = await deployed(
        sim,
        lambda run: run.until("a", bool, timeout=DAY),
        lambda run: run.sleep("a", 1),
    )
    assert (await saga.end(within=3)).outcome == "done"


@pytest.mark.parametrize(
    ("value", "function", "error"),
    [
        (0, int, "until that is timed out"),
        (1, Exception, "Exception cannot be stored"),
    ],
)
@once
async def test_an_outcome_that_a_step_cannot_read_waits(
    sim, caplog, value, function, error
):
    saga = await deployed(
        sim,
        lambda run: run.until("a", lambda: value, timeout=0),
        lambda run: run.step("a", function),
    )
    await trio.sleep(1)
    [line] = events(caplog, "step_unreadable")
    assert error in line.fields["error"]
    assert not saga.ends


@once
async def test_a_result_that_can_be_read_again_is_no_longer_failing(sim):
    async def old(run):
        await run.step("a", int)
        await run.sleep("rest", DAY)

    saga = await deployed(sim, old, lambda run: run.step("a", str))
    await trio.sleep(1)
    assert saga.steps()["a"].is_failing
    saga.script = lambda _, run: old(run)
    await saga.kill()
    await trio.sleep(10)
    assert saga.steps()["a"].status == "done"


@once
async def test_a_step_whose_open_row_is_damaged_begins_anew(sim):
    saga = Saga(lambda _, run: run.sleep("a", DAY if run.attempt == 1 else 1))
    await saga.start(sim)
    await trio.sleep(0.5)
    saga.store.execute("update ck_answer set data = x'c1' where id like 's%'")
    await saga.kill()
    assert (await saga.end()).outcome == "done"


def release(_: Undo[int]) -> None:
    pass


@once
async def test_a_damaged_undo_makes_its_saga_stuck(sim, caplog):
    """If it were declared anew, it would run before the undos of later steps."""

    async def script(_, run):
        await run.step("a", int, undo=release)
        await run.step("b", int, undo=release)
        await run.sleep("rest", DAY)

    saga = Saga(script, is_saga=True, undo=True)
    await saga.start(sim)
    await trio.sleep(0.5)
    saga.store.execute("update ck_answer set data = x'c1' where id like 's%(undo) a'")
    await saga.kill()
    await trio.sleep(10)
    assert "task_stuck" in caplog.text
    assert "KeyError" in caplog.text
