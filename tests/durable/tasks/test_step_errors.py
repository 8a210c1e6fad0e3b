"""Errors around a step: in its update, in its stored row, and while it waits."""

from concurrent.futures import Future
from contextlib import suppress
from datetime import date

import pytest
import trio

from clusterkit import Limit, Rejected, RetryAfter
from clusterkit.sagas.limits.step_slot import WARN_AFTER
from clusterkit.store.tasks.step_rows import NEVER, OPEN, Step, parse_step
from tests.durable.tasks.families import Family
from tests.durable.tasks.sagas import STORE, Saga, once
from tests.promises import Promise


@Promise("hook-and-update-once")
@pytest.mark.parametrize(
    "spoil", [lambda items: items[7], lambda items: items.append(object())]
)
@once
async def test_a_failed_update_is_undone_and_tried_again(sim, spoil):
    async def script(order, run):
        def add() -> None:
            saga.calls.append("add")
            order.state.items.append(len(saga.calls))
            if len(saga.calls) == 1:
                spoil(order.state.items)

        await run.update("add", add)

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    assert (await saga.end()).outcome == "done"
    assert saga.row()[1]["items"] == [2]


@Promise("stored-step-never-reruns")
@once
async def test_a_finished_step_whose_row_is_damaged_does_not_run_again(sim, caplog):
    async def script(_, run):
        await run.step("pay", saga.effect, "pay")
        await saga.sleep(5)

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    await trio.sleep(1)
    saga.store.execute("update ck_answer set data = x'c1' where id like 's%'")
    await saga.kill()
    await saga.call("show")
    await trio.sleep(20)
    assert (saga.calls, saga.ends) == (["pay"], [])
    assert "a step that is damaged" in caplog.text


@Promise("step-is-retried")
@once
async def test_a_step_that_is_left_in_its_pause_goes_on_after_a_restart(sim):
    async def pay() -> str:
        if len(saga.attempts) == 1:
            raise RetryAfter(20)
        return "paid"

    async def script(_, run):
        async def bug():
            await saga.sleep(0.5)
            assert len(saga.attempts) > 1

        await saga.together(lambda: run.step("pay", pay), bug)

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    await trio.sleep(15)
    assert saga.steps()["pay"].status == OPEN
    assert (await saga.end()).outcome == "done"


@once
async def test_a_child_needs_a_reference_of_its_parents_node(sim, caplog):
    async def script(_, run):
        await run.child("c", other.entity(family.job_cls, 1), family.job_cls.work, 1)

    other, family = await sim.start("b", store=STORE), Family(script, is_saga=False)
    await family.start(sim)
    await trio.sleep(1)
    assert "from a client or another node" in caplog.text
    assert not family.job_ends


@once
async def test_a_bug_after_a_cancel_does_not_make_a_saga_stuck(sim):
    async def script(_, run):
        try:
            await saga.sleep(60)
        finally:
            raise ValueError

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    await trio.sleep(1)
    await saga.call("cancel")
    assert (await saga.end(1)).outcome == "cancelled"


def test_a_step_keeps_its_notes_if_a_later_release_adds_a_field():
    step = Step(OPEN, "step", 1).noted(order=3)
    header, newline, result = step.encode().partition(b"\n")
    assert parse_step(header[:-1] + b',{"new":1}]' + newline + result) == step


@once
async def test_a_turn_cannot_be_entered_twice(sim):
    async def script(order, run):
        turn = run.turn()
        async with turn:
            order.state.items.append(1)
        with pytest.raises(RuntimeError, match="used already"):
            async with turn:
                order.state.items.append(2)

    saga = Saga(script, is_saga=False)
    await saga.start(sim)
    assert (await saga.end()).outcome == "done"
    assert saga.row()[1]["items"] == [1]


@once
async def test_a_rejection_leaves_a_turn_without_its_exception_group(sim):
    async def script(order, run):
        with pytest.raises(Rejected, match="sold out"):
            await reject(order, run)
        async with run.turn():
            order.state.items.append(2)

    async def reject(order, run):
        async with run.turn():
            order.state.items.append(1)
            raise ExceptionGroup("of a nursery", [Rejected("sold out")])

    saga = Saga(script, is_saga=False)
    await saga.start(sim)
    assert (await saga.end()).outcome == "done"
    assert saga.row()[1]["items"] == [2]


@once
async def test_a_try_warns_at_intervals_while_its_job_keeps_the_slot(sim, caplog):
    async def script(_, run):
        async def leave_job() -> None:
            run.steps.tries.slots["s"].futures.add(job)

        await run.step("s", leave_job, limit=Limit("one", concurrency=1))

    def warnings():
        return sum("step_left_running" in text for text in caplog.messages)

    saga, job = Saga(script, is_saga=True), Future()
    await saga.start(sim)
    await trio.sleep(2.5 * WARN_AFTER)
    assert warnings() == 2
    job.set_result(None)
    await trio.sleep(WARN_AFTER)
    assert warnings() == 2


@once
async def test_a_step_that_only_waits_is_not_stored_as_failing(sim):
    saga = Saga(lambda _, run: run.sleep("rest", 60), is_saga=True)
    await saga.start(sim)
    await trio.sleep(1)
    assert not saga.steps()["rest"].is_failing
    found = saga.store.execute("select expires from ck_answer where id like 's%'")
    assert found == [(NEVER,)]


@once
async def test_only_a_condition_may_return_a_date_without_an_annotation(sim, caplog):
    async def script(_, run):
        await run.until("condition", lambda: date(2030, 1, 1))
        saga.calls.append("condition")
        await run.update("update", lambda: date(2030, 1, 1))
        saga.calls.append("update")

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    await trio.sleep(1)
    assert set(saga.calls) == {"condition"}
    assert "EncodeError" in caplog.text


@once
async def test_a_task_whose_stored_arguments_are_damaged_does_not_run(sim, caplog):
    saga = Saga(lambda *_: saga.sleep(60), is_saga=True)
    await saga.start(sim)
    await trio.sleep(1)
    saga.store.execute("update ck_task set data = :x", x=saga.node.store.encode(7))
    await saga.kill()
    await trio.sleep(10)
    assert (saga.attempts, saga.ends, len(saga.records())) == ([1], [], 1)
    assert "holds no arguments" in caplog.text


@Promise("cancel-stops-task")
@once
async def test_no_update_runs_while_a_cancel_awaits_its_commit(sim):
    async def script(order, run):
        await saga.sleep(1.2)
        await run.update("add", lambda: saga.calls.append("add"))

    saga = Saga(script)
    await saga.start(sim)
    await trio.sleep(1)
    saga.store.latency(0.5)
    await saga.call("cancel")
    assert ((await saga.end()).outcome, saga.calls) == ("cancelled", [])


@once
async def test_a_stored_rejection_that_is_damaged_is_not_raised(sim, caplog):
    def pay() -> None:
        saga.calls.append("pay")
        raise Rejected("no")

    async def script(_, run):
        with suppress(Rejected):
            await run.step("pay", pay)
        saga.calls.append("after")
        await saga.sleep(5)

    saga = Saga(script)
    await saga.start(sim)
    await trio.sleep(1)
    step = saga.steps()["pay"]
    data = step._replace(result=step.result.replace(b"ejected", b"ejectex")).encode()
    assert data != step.encode()
    saga.store.execute("update ck_answer set data = :x where id like 's%'", x=data)
    await saga.kill()
    await trio.sleep(10)
    assert (saga.calls, saga.ends) == (["pay", "after"], [])
    assert "run.step cannot read a step that is rejected" in caplog.text
