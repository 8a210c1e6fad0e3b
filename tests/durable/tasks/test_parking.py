"""A durable task that only waits leaves memory, and wakes when a wait is over."""

from functools import partial

import pytest
import trio

from clusterkit import RetryAfter
from clusterkit.store.database import Database
from tests.durable.tasks import families
from tests.durable.tasks.sagas import (
    DAY,
    IDLE,
    STORE,
    Saga,
    events,
    on_both_loops,
    once,
)
from tests.promises import Promise

pytestmark = pytest.mark.usefixtures("own_names")


def approval(order, run):
    return run.until("approval", lambda: order.state.items, timeout=3 * DAY)


def nap(order, run):
    return run.sleep("nap", 3600)


@Promise("parking-changes-nothing")
@on_both_loops
@once
async def test_a_change_wakes_a_parked_task_and_a_read_does_not(sim, loop, caplog):
    async def script(order, run):
        try:
            return await approval(order, run)
        finally:
            saga.calls.append("finally")
            await run.step("last", saga.effect, "last")

    caplog.set_level("INFO")
    saga = Saga(script, loop)
    await saga.start(sim)
    await saga.parked()
    assert (saga.calls, saga.ends) == (["finally"], [])
    before = saga.row()
    assert await saga.call("show") == (True, [], 0)
    await saga.parked()
    assert (saga.row(), saga.attempts) == (before, [1])
    await saga.call("add", 1)
    assert (await saga.end(within=1)).result == [1]
    assert (saga.calls, saga.attempts) == (["finally", "finally", "last"], [1, 1])
    assert not events(caplog, "task_restarted")


@Promise("parking-changes-nothing")
@once
async def test_the_commit_of_a_change_unparks_the_task(sim):
    async def script(order, run):
        await trio.sleep(0.5)
        return await approval(order, run)

    saga = Saga(script)
    await saga.start(sim)
    await saga.parked()
    await saga.call("add", 1)
    assert (saga.records(), saga.alarms()) == ([("work/steps", "running")], [])
    await saga.kill()
    assert (await saga.end()).result == [1]


@Promise("parking-changes-nothing")
@on_both_loops
@pytest.mark.parametrize("parks", [False, True])
@once
async def test_an_append_wakes_a_condition(sim, loop, parks):
    def script(order, run):
        return run.until("two", lambda: order.history.last_number == 2)

    saga = Saga(script, loop)
    await saga.start(sim)
    await saga.call("note", "a")
    await (saga.parked if parks else partial(trio.sleep, 1))()
    await saga.call("note", "b")
    assert (await saga.end(within=1)).result is True


@Promise("parking-changes-nothing")
@Promise("deadline-never-early")
@on_both_loops
@once
async def test_an_alarm_wakes_a_sleeper_on_any_host_and_a_change_does_not(sim, loop):
    saga = Saga(nap, loop)
    await saga.start(sim)
    end = sim.wall() + 3600
    await saga.parked()
    await saga.call("add", 1)
    await saga.kill()
    await trio.sleep(10)
    await sim.skip(end - sim.wall() - 1)
    assert saga.attempts == [1]
    await saga.end(within=1.5)
    assert sim.wall() >= end - 0.1
    assert saga.attempts == [1, 1]


@once
async def test_daily_checks_are_spread_and_notice_a_change_in_the_store(sim):
    saga = Saga(approval)
    await saga.start(sim, begins=False)
    for n in range(20):
        await saga.call("begin", key=str(n))
    await saga.parked()
    alarms = saga.alarms()
    assert DAY / 2 - 10 < min(alarms) < max(alarms) - DAY / 4 < DAY * 3 / 4
    value = b'{"version":1,"state":{"items":[1],"count":0}}'
    saga.store.execute("update ck_state set value = :v where kind = 'order'", v=value)
    await sim.skip(DAY)
    assert [run.result for run in saga.ends] == [[1]] * 20


@Promise("parking-changes-nothing")
@on_both_loops
@once
async def test_a_step_in_another_branch_keeps_the_task_in_memory(sim, loop):
    async def slow() -> None:
        saga.calls.append("slow")
        await saga.sleep(3 * IDLE)

    async def script(order, run):
        await saga.together(partial(nap, order, run), partial(run.step, "slow", slow))

    saga = Saga(script, loop)
    await saga.start(sim)
    await trio.sleep(3 * IDLE)
    assert saga.records() == [("work/steps", "running")]
    await saga.parked()
    assert (saga.calls, saga.steps()["slow"].status) == (["slow"], "done")


@on_both_loops
@once
async def test_a_shutdown_waits_for_a_step_and_not_for_a_wait(sim, loop):
    async def slow() -> None:
        await saga.sleep(3)

    async def script(order, run):
        await run.step("slow", slow)
        await nap(order, run)

    saga = Saga(script, loop, grace=100)
    await saga.start(sim)
    began = sim.now
    await trio.sleep(1)  # the step has begun
    await sim.stop("a")
    assert 2.9 < sim.now - began < 4
    assert (saga.records(), set(saga.steps())) == (
        [("work/steps", "running")],
        {"slow", "nap"},
    )


@once
async def test_a_move_does_not_wait_for_a_wait(sim):
    saga = Saga(nap, grace=100)
    saga.cls.idle = 1000
    await saga.start(sim, begins=False)
    for n in range(24):
        await saga.call("begin", key=str(n))
    await sim.start("b", entities=[saga.cls], store=STORE, seeds=[saga.node.address])
    await trio.sleep(3)
    moved = [n for n in range(24) if saga.node.owner(str(n), kind="order").id == "b"]
    assert saga.attempts.count(2) == len(moved) > 0


@once
async def test_a_crash_of_a_handler_waits_for_a_step_and_not_for_a_wait(sim):
    async def slow() -> None:
        saga.calls.append("slow")
        await trio.sleep(1)

    async def script(order, run):
        await run.step("slow", slow)
        await nap(order, run)

    saga = Saga(script)
    await saga.start(sim)
    await trio.sleep(0.1)
    with pytest.raises(Exception, match="ValueError"):
        await saga.call("crash")
    await trio.sleep(3)
    assert (saga.calls, saga.attempts) == (["slow"], [1, 2])


@Promise("only-crashes-use-attempts")
@on_both_loops
@once
async def test_kills_do_not_use_up_the_attempts_of_a_task_that_waits(sim, loop):
    saga = Saga(approval, loop, attempts=2)
    await saga.start(sim)
    for n in range(1, 5):
        while len(saga.attempts) < n:
            await trio.sleep(0.1)
        await trio.sleep(1.5)
        await saga.kill()
    await saga.call("add", 1)
    assert (await saga.end()).outcome == "done"


@Promise("hook-gets-outcome")
@Promise("cancel-stops-task")
@pytest.mark.parametrize("by_operator", [False, True])
@once
async def test_cancelling_a_parked_task_runs_only_its_hook(sim, by_operator):
    saga = Saga(approval)
    await saga.start(sim)
    await saga.parked()
    await (saga.repair("cancel") if by_operator else saga.call("cancel"))
    assert ((await saga.end()).outcome, saga.attempts) == ("cancelled", [1])


@on_both_loops
@pytest.mark.parametrize("parks", [False, True])
@once
async def test_an_operator_ends_the_pause_of_a_failing_step(sim, loop, parks):
    async def pay() -> None:
        saga.calls.append("pay")
        if len(saga.calls) < 8:
            raise OSError

    async def script(order, run):
        await run.step("pay", pay)
        await nap(order, run)

    saga = Saga(script, loop)
    await saga.start(sim)
    for n in range(1, 8):
        await trio.sleep(0.05)
        if parks and n == 7:
            await saga.parked()
        assert len(saga.calls) == n
        assert await saga.repair("retry")
    await trio.sleep(0.05)
    assert saga.steps()["pay"].status == "done"
    assert not await saga.repair("retry")


@Promise("cancel-stops-task")
@pytest.mark.parametrize("way", ["turn", "erase", "store", "older release"])
@once
async def test_each_deletion_removes_steps_and_alarms(sim, way):
    async def script(order, run):
        await run.step("a", saga.effect, "a")
        await nap(order, run)

    saga = Saga(script)
    await saga.start(sim)
    await saga.parked()
    if way == "turn":
        await saga.call("remove")
    elif way == "erase":
        await saga.node.erase(saga.cls, "k")
    elif way == "store":
        await saga.node.store.delete("order", "k")
    else:
        saga.store.execute("delete from ck_task")
        saga.store.execute("update ck_state set value = null where kind = 'order'")
        await sim.skip(3600)
    assert (saga.records(), saga.steps(), saga.alarms()) == ([], {}, [])
    assert (saga.row()[1], saga.ends, saga.attempts) == (None, [], [1])


@once
async def test_parked_tasks_add_no_poll_to_an_idle_host(sim, monkeypatch):
    requests, request = [], Database.request

    async def counted(self, work, *args, **kwargs):
        requests.append(work)
        return await request(self, work, *args, **kwargs)

    async def count():
        await trio.sleep(30)
        requests.clear()
        await trio.sleep(60)
        return len(requests)

    monkeypatch.setattr(Database, "request", counted)
    saga = Saga(nap)
    await saga.start(sim, begins=False)
    without = await count()
    await saga.call("begin")
    await saga.parked()
    await saga.kill()
    assert await count() <= without + 2  # no poll shares the counts of stuck tasks
    assert saga.attempts == [1]


@pytest.mark.parametrize(("draw", "seconds"), [(min, DAY / 2), (max, DAY)])
@once
async def test_a_daily_check_comes_after_12_to_24_hours(
    sim, monkeypatch, draw, seconds
):
    async def script(order, run):
        try:
            await approval(order, run)
        finally:
            saga.calls.append(sim.now)

    saga = Saga(script)
    await saga.start(sim)
    monkeypatch.setattr(saga.node._runtime.kernel.rng, "uniform", draw)
    await saga.parked()
    [parked_at] = saga.calls
    assert saga.alarms() == pytest.approx([parked_at + seconds - sim.now], abs=0.2)


@pytest.mark.parametrize(("steps", "state"), [(250, "parked"), (251, "running")])
@once
async def test_a_parent_with_over_250_steps_stays_for_a_day(sim, steps, state):
    async def script(order, run):
        names = map(str, range(steps - 2))
        await family.together(*(partial(run.sleep, name, 0) for name in names))
        await family.child(order, run, 1)
        await family.child(order, run, 3 * DAY)

    family = families.Family(script, families.nap, is_saga=False)
    await family.start(sim)
    await trio.sleep(3 * IDLE)
    await sim.skip(DAY - 60)
    assert family.records()[-1] == ("work/steps", state)
    await sim.skip(60)
    await family.parked()


@once
async def test_a_change_wakes_no_task_that_has_given_up_its_condition(sim):
    async def script(order, run):
        with trio.move_on_after(0.1):
            await approval(order, run)
        await nap(order, run)

    saga = Saga(script)
    await saga.start(sim)
    await saga.parked()
    await saga.call("add", 1)
    assert saga.records() == [("work/steps", "parked")]


@once
async def test_the_first_step_of_another_task_wakes_no_condition(sim):
    saga = Saga(lambda order, run: (nap if run.key else approval)(order, run))
    await saga.start(sim)
    await saga.parked()
    await saga.call("begin", "other")
    await trio.sleep(1)
    assert [state for _, state in saga.records()] == ["parked", "running"]


@Promise("parking-changes-nothing")
@once
async def test_the_alarm_is_that_of_the_first_deadline_or_retry(sim):
    def pay() -> None:
        raise RetryAfter(200)

    async def script(order, run):
        await saga.together(
            partial(nap, order, run),
            partial(run.step, "pay", pay),
            partial(run.sleep, "first", 100),
        )

    saga = Saga(script)
    await saga.start(sim)
    began = sim.wall()
    for due in 100, 200:
        await saga.parked()
        assert saga.alarms() == pytest.approx([began + due - sim.wall()], abs=0.2)
        await sim.skip(100)


@once
async def test_a_task_is_parked_only_after_a_second_of_waiting(sim):
    saga = Saga(nap)
    saga.cls.idle = 0.1
    await saga.start(sim)
    for state in "running", "parked":
        await trio.sleep(0.9)
        assert saga.records() == [("work/steps", state)]


@once
async def test_steps_without_a_task_go_and_hide_no_others(sim):
    async def script(order, run):
        await run.step(f"pay {run.key}", saga.effect, run.key)
        await approval(order, run)

    saga = Saga(script)
    await saga.start(sim, begins=False)
    for key in "abc":
        await saga.call("begin", key)
    await saga.parked()
    for end in "min", "max":
        saga.store.execute(
            f"delete from ck_task where id = (select {end}(id) from ck_task)"
        )
    await saga.call("add", 1)
    await trio.sleep(1)
    assert (sorted(saga.calls), len(saga.ends), saga.steps()) == ([*"abc"], 1, {})


@once
async def test_an_alarm_that_is_due_in_an_outage_comes_after_it(sim, caplog):
    saga = Saga(lambda _, run: run.sleep("nap", 8))
    await saga.start(sim)
    await saga.parked()
    saga.store.fill()
    await trio.sleep(3)
    assert events(caplog, "tasks_not_read")
    assert not events(caplog, "tasks_wait")
    saga.store.heal()
    await saga.end(within=2)


@once
async def test_only_a_second_of_unchanged_waiting_makes_up_for_a_kill(sim):
    async def script(order, run):
        for n in range(3):
            with trio.move_on_after(0.7):
                await run.sleep(f"{run.attempt} {n}", DAY)
        saga.calls.append(run.steps.record.status.deaths)
        with trio.move_on_after(1.2):
            await approval(order, run)
        saga.calls.append(run.steps.record.status.deaths)

    saga = Saga(script)
    await saga.start(sim)
    await trio.sleep(0.5)
    await saga.kill()
    await saga.end()
    assert saga.calls == [1, 0]


@once
async def test_only_the_first_alarm_adds_the_indexes_for_parked_tasks(sim):
    def indexes():
        return {
            *saga.store.execute("select name from sqlite_master where type = 'index'")
        }

    saga = Saga(nap)
    await saga.start(sim)
    await trio.sleep(2)
    before = indexes()
    await saga.parked()
    assert len(indexes() - before) == 4
