"""An alarm or a repair that finds its task in another state than its sender has seen."""

import pytest
import trio

from clusterkit import DurableEntity, task
from clusterkit.actors.turn import WAKE
from clusterkit.entities import failures
from clusterkit.errors import NotSaved
from clusterkit.names import OWNER
from clusterkit.sagas import repairs
from tests.durable.tasks.sagas import DAY, STORE, Facts, Saga, once
from tests.promises import Promise


class Bare(DurableEntity[Facts], kind="order"):
    pass


class Renamed(Bare, kind="order"):
    @task(durable=True)
    async def toil(self, run): ...


async def parked_saga(sim):
    saga = Saga(lambda _, run: run.sleep("rest", DAY))
    await saga.start(sim)
    await saga.parked()
    return saga


async def ring_alarm(saga):
    [(id_,)] = saga.store.execute("select id from ck_task")
    await saga.node._runtime.call(OWNER, "order/k", WAKE, ("alarm", id_), {}, 5)


@pytest.mark.parametrize("cls", [Bare, Renamed])
@once
async def test_a_release_without_the_task_keeps_its_record_and_its_alarm(sim, cls):
    saga = await parked_saga(sim)
    await sim.stop("a")
    saga.node = await sim.start("b", entities=[cls], store=STORE)
    await ring_alarm(saga)
    assert not await saga.repair("retry")
    assert saga.records() == [("work/steps", "parked")]
    assert len(saga.alarms()) == 1


@once
async def test_an_alarm_that_is_left_over_goes_and_restarts_nothing(sim):
    saga = await parked_saga(sim)
    saga.store.execute("create table backup as select * from ck_reminder")
    saga.script = lambda *_: saga.sleep(DAY)
    await ring_alarm(saga)
    await trio.sleep(1)
    saga.store.execute("insert into ck_reminder select * from backup")
    assert (len(saga.alarms()), len(saga.attempts)) == (1, 2)
    await ring_alarm(saga)
    await trio.sleep(1)
    assert (len(saga.alarms()), len(saga.attempts)) == (0, 2)


@once
async def test_a_second_cancel_changes_nothing(sim):
    async def script(*_):
        with trio.CancelScope(shield=True):
            await trio.sleep(2)

    saga = Saga(script)
    await saga.start(sim)
    await trio.sleep(1)
    assert [await saga.repair("cancel") for _ in range(2)] == [True, False]
    await saga.end()
    assert not saga.ends


@once
async def test_a_retry_ends_a_pause_whose_timer_then_starts_nothing(sim, monkeypatch):
    async def script(_, run):
        async with run.turn():
            assert run.attempt > 2
        await saga.sleep(30)

    monkeypatch.setattr(failures, "retry_pause", lambda *_: 20.0)
    saga = Saga(script)
    await saga.start(sim)
    await trio.sleep(10)
    assert saga.attempts == [1, 2]
    assert await saga.repair("retry")
    await trio.sleep(1)
    assert saga.attempts == [1, 2, 3]
    assert ((await saga.end()).outcome, saga.attempts) == ("done", [1, 2, 3])


@Promise("cancel-stops-task")
@once
async def test_a_retry_does_not_revive_a_cancelled_task(sim):
    def fail() -> None:
        raise OSError

    async def script(_, run):
        try:
            await run.step("fail", fail)
        finally:
            with trio.CancelScope(shield=True):
                await trio.sleep(2)

    saga = Saga(script)
    await saga.start(sim)
    await trio.sleep(1)
    assert [await saga.repair(each) for each in ("cancel", "retry")] == [True, False]
    assert ((await saga.end()).outcome, saga.attempts) == ("cancelled", [1])


@once
async def test_a_repair_that_the_store_refuses_fails_at_once(sim):
    saga = await parked_saga(sim)
    saga.store.execute(
        "create trigger refuse before update on ck_task "
        "begin select raise(abort, 'read only'); end"
    )
    with pytest.raises(NotSaved):
        await saga.repair("cancel")


@pytest.mark.parametrize("action", ["retry", "of a later release"])
@once
async def test_a_repair_with_nothing_to_do_wakes_no_task(sim, action):
    saga = await parked_saga(sim)
    assert not await saga.repair(action)
    await trio.sleep(1)
    assert (saga.attempts, len(saga.alarms())) == ([1], 1)


@once
async def test_an_alarm_without_a_record_goes_and_leaves_the_others(sim):
    saga = await parked_saga(sim)
    await saga.call("begin", "other")
    await saga.parked()
    [(id_,)] = saga.store.execute(
        "delete from ck_task where task_key = '' returning id"
    )
    for action, left in ("retry", 2), ("alarm", 1):
        assert not await repairs.request(saga.node._runtime, "order/k", action, id_, 5)
        assert len(saga.alarms()) == left


@pytest.mark.parametrize("cls", [Bare, Renamed])
@once
async def test_a_cancel_ends_one_unknown_task_once(sim, cls):
    await (saga := Saga(lambda _, run: run.sleep("rest", DAY))).start(sim)
    await saga.call("begin", "other")
    await sim.stop("a")
    runtime = (await sim.start("b", entities=[cls], store=STORE))._runtime
    [(first,), _] = saga.store.execute("select id from ck_task order by id")
    for id_, is_found in (1, False), (first, True), (first, False):
        assert await repairs.request(runtime, "order/k", "cancel", id_, 5) == is_found
    assert saga.store.execute("select task_key from ck_task") == [("other",)]
    outcomes = saga.store.execute("select task_key, outcome from ck_task_outcome")
    assert outcomes == [("", "cancelled")]
