"""A bug keeps a saga, or the hook of a task with steps, until a deploy mends it."""

import asyncio  # noqa: TID251
import inspect
from functools import partial
from itertools import pairwise
from types import FunctionType, SimpleNamespace

import pytest
import trio
import uvloop

import clusterkit
from clusterkit import aio
from clusterkit.actors.callables import result_of
from clusterkit.cli.output.tasks import step_error
from clusterkit.entities import failures
from clusterkit.entities.failures import full_pause
from clusterkit.errors import ConfigError, Rejected, StepFailed
from clusterkit.inspection.tasks.listing import select
from clusterkit.inspection.tasks.queries import TaskFilter
from clusterkit.metrics import Metrics
from clusterkit.sagas import stuck_count
from clusterkit.sagas.task_result import MAX_LINE, stored_line
from clusterkit.store.tasks.step_rows import OPEN, STUCK, Step, step_id
from tests.durable.tasks.failed_tasks import failed
from tests.durable.tasks.saga_parts import buggy
from tests.durable.tasks.sagas import STORE, Facts, Saga, events, on_both_loops, once
from tests.fronts.aio.running import HERE, until
from tests.operation.metrics.samples import total
from tests.promises import Promise
from tests.store.nodes import node_with


async def deploy(saga, cls, **options):
    await saga.sim.stop(saga.node.name)
    saga.cls, name = cls, saga.node.name + "a"
    saga.node = await saga.sim.start(name, entities=[cls], store=STORE, **options)


async def fail(error) -> None:
    raise error


@Promise("stuck-saga-resumes")
@on_both_loops
@pytest.mark.parametrize(("where", "is_saga"), [("task", True), ("hook", False)])
@once
async def test_pauses_double_to_ten_minutes_until_a_rollback(sim, loop, where, is_saga):
    saga = buggy(where, loop, is_saga=is_saga)
    await saga.start(sim)
    await sim.skip(3000)
    pauses = [b - a for a, b in pairwise(saga.failures)]
    assert len(pauses) > 11
    for n, pause in enumerate(pauses):
        assert min(2**n, 600) / 2 <= pause <= min(2**n, 600) + 3
    await saga.kill()
    saga.has_bug = False
    await sim.skip(601)
    assert (await saga.end()).result == "ship"
    assert saga.calls == ["charge", "ship"]


@Promise("bug-makes-saga-stuck")
@Promise("stuck-saga-resumes")
@pytest.mark.parametrize("where", ["task", "hook"])
@pytest.mark.parametrize("secret", [False, True])
@once
async def test_an_operator_finds_it_and_retries(sim, caplog, where, secret):
    saga, metrics = buggy(where, secret=secret), Metrics()
    await saga.start(sim)
    await sim.skip(100)
    await deploy(saga, saga.cls, middleware=[metrics])
    await trio.sleep(1)
    assert total(metrics, "tasks_stuck", kind="order") == 1
    [task] = await failed(saga)
    assert (task["state"], task["step"]["verb"]) == ("stuck", where)
    error = "NameError" if secret else "NameError: typo"
    assert step_error(task["step"]).startswith(f"{error}, at {inspect.getfile(buggy)}:")
    assert ("typo" in events(caplog, "task_stuck")[0].getMessage()) != secret
    assert not events(caplog, "task_failed")
    saga.has_bug = False
    assert await saga.repair("retry")
    assert (await saga.end(within=2)).result == "ship"
    await trio.sleep(60)
    assert total(metrics, "tasks_stuck", kind="order") == 0


@Promise("hook-gets-outcome")
@pytest.mark.parametrize("where", ["task", "hook"])
@once
async def test_a_cancelled_task_runs_only_its_hook_until_that_works(sim, where):
    saga = buggy(where)
    await saga.start(sim)
    await sim.skip(20)
    assert await saga.repair("cancel")
    starts = len(saga.attempts)
    if where == "hook":
        await sim.skip(3000)
        await saga.kill()
        [task] = await failed(saga)
        assert task["state"] == "stuck"
        assert saga.records() == [("work/steps", "cancelled")]
        assert 11 < task["step"]["failures"] < 22
        saga.has_bug = False
        await sim.skip(601)
    assert (await saga.end()).outcome == "cancelled"
    assert len(saga.attempts) == starts


@once
async def test_no_change_wakes_it_and_a_mended_one_is_not_listed(sim):
    async def script(order, run):
        assert not bugs
        await run.until("two", lambda: order.state.items[1:])

    saga, bugs = Saga(script, is_saga=True), []
    await saga.start(sim)
    await saga.parked()
    bugs.append(True)
    await saga.call("add", 1)
    await sim.skip(600)
    starts = len(saga.attempts)
    await saga.call("note", "a change")
    with pytest.raises(Rejected):
        await saga.call("cancel_and_reject")
    assert len(saga.attempts) == starts
    assert await failed(saga)
    bugs.clear()
    await sim.skip(620)
    assert not await failed(saga)
    await saga.call("add", 2)
    assert (await saga.end()).outcome == "done"


@once
async def test_the_metric_counts_page_by_page(sim, monkeypatch):
    monkeypatch.setattr(stuck_count, "PAGE", 2)
    saga, metrics = buggy("task"), Metrics()
    await saga.start(sim, begins=False)
    await deploy(saga, saga.cls, middleware=[metrics])
    for key in "abcde":
        await saga.call("begin", key=key)
    await trio.sleep(150)
    assert total(metrics, "tasks_stuck", kind="order") == 5


@once
async def test_each_new_host_starts_it_at_once_and_only_once(sim, monkeypatch):
    monkeypatch.setattr(stuck_count, "PAGE", 2)
    monkeypatch.setattr(failures, "retry_pause", lambda *_: 600.0)
    saga = buggy("task")
    await saga.start(sim, begins=False)
    for key in "abcde":
        await saga.call("begin", key=key)
    await trio.sleep(1)
    await deploy(saga, saga.cls)
    await trio.sleep(10)
    await saga.call("show", key="a")
    await trio.sleep(1)
    assert len(saga.failures) == 10
    saga.has_bug = False
    await deploy(saga, saga.cls)
    await saga.end(within=5)


@once
async def test_a_new_host_clears_the_error_that_release_0_3_has_left(sim):
    saga = Saga(lambda _, run: run.sleep("a", 3600), is_saga=True)
    await saga.start(sim)
    await saga.parked()
    [(task,)] = saga.store.execute("select id from ck_task")
    id_, step = step_id(task, STUCK, is_open=True), Step(OPEN, "task", 1, retry=1)
    saga.store.execute(
        "insert into ck_answer (kind, key, id, expires, data) values "
        f"('order', 'k', '{id_}', {step.expires}, x'{step.encode().hex()}')"
    )
    assert await failed(saga)
    await deploy(saga, saga.cls)
    await trio.sleep(3)
    assert not await failed(saga)


@once
async def test_a_stale_host_does_not_log_it(sim, caplog):
    async def script(order, run):
        if run.attempt == 1:
            saga.store.execute(
                "update ck_state set version = version + 1 where key = 'k'"
            )
            raise NameError

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    assert (await saga.end(within=120)).outcome == "done"
    assert not events(caplog, "task_stuck")


@once
async def test_a_step_may_be_named_like_the_error(sim):
    saga = Saga(lambda _, run: run.sleep("(stuck)", 10), is_saga=True)
    await saga.start(sim)
    await saga.parked()
    assert (await saga.end(within=8)).outcome == "done"


def group(*errors):
    return ExceptionGroup("", errors)


@Promise("bug-makes-saga-stuck")
@pytest.mark.parametrize(
    ("error", "bug"),
    [
        (Rejected(), None),
        (group(Rejected(), group(StepFailed("a", "OSError", ""))), None),
        (group(Rejected(), group(KeyError())), "KeyError"),
        (asyncio.CancelledError(), "CancelledError"),
    ],
)
@once
async def test_only_rejections_and_failed_steps_end_a_saga(sim, error, bug):
    saga = Saga(lambda *_: fail(error), "asyncio", is_saga=True)
    await saga.start(sim)
    await trio.sleep(0.3)
    assert [run.error for run in saga.ends] == ([] if bug else [error])
    if bug:
        assert bug in (await failed(saga))[0]["step"]["error"]
        await saga.call("remove")
        assert not any((saga.records(), saga.steps(), saga.alarms()))


@Promise("step-is-retried")
@once
async def test_a_config_error_in_a_step_is_a_failed_try(sim):
    saga = Saga(lambda _, run: run.step("a", fail, ConfigError("x")), is_saga=True)
    await saga.start(sim)
    await trio.sleep(4)
    assert saga.steps()["a"].tries > 1


@once
async def test_after_a_deploy_of_a_plain_task_the_error_reaches_the_hook(sim):
    saga = buggy("task")
    await saga.start(sim)
    await trio.sleep(2)
    plain = Saga(saga.script, "asyncio")
    saga.ends = plain.ends
    await deploy(saga, plain.cls)
    assert type((await saga.end()).error) is NameError
    assert saga.calls == ["charge"]


@Promise("stored-work-survives")
@pytest.mark.parametrize("mark", [clusterkit.saga, clusterkit.task(durable=True)])
@once
async def test_arguments_that_do_not_fit_wait_for_a_rollback(sim, mark):
    class Next(clusterkit.DurableEntity[Facts], kind="order"):
        @mark
        async def work(self, run, added):
            raise AssertionError

    saga = Saga(lambda _, run: run.sleep("a", 30), attempts=1)
    await saga.start(sim)
    await trio.sleep(1)
    good = saga.cls
    await deploy(saga, Next)
    await sim.skip(100)
    [task] = await failed(saga)
    assert "'added'" in task["step"]["error"]
    assert task["step"]["failures"] > 5
    await deploy(saga, good)
    await sim.skip(601)
    assert (await saga.end()).outcome == "done"


async def take_turns(order, run):
    """Try each kind of change in a bare turn; return the items that have stayed."""

    async def in_turn(change) -> None:
        async with run.turn():
            await result_of(change())

    async def change_and_fail():
        order.state.items.append(0)
        raise KeyError

    for change in (
        lambda: order.state.items.append(1),
        lambda: order.history.append("a"),
        order.delete,
        lambda: order.remind("later", after=100),
        order.work["other"].start,
        order.work.cancel,
    ):
        with pytest.raises(ConfigError, match=r"run\.update"):
            await in_turn(change)
    with pytest.raises(KeyError):
        await in_turn(change_and_fail)
    await run.step("add", in_turn, lambda: order.state.items.append(2))
    async with run.turn():
        return [*order.state.items]


@on_both_loops
@once
async def test_a_bare_turn_only_reads_and_an_error_only_undoes(sim, caplog, loop):
    saga = Saga(take_turns, loop, is_saga=True)
    saga.cls.handle_reminder = lambda *_: None
    await saga.start(sim)
    assert (await saga.end()).result == [2]
    assert not [r for r in caplog.records if r.levelname == "ERROR"]


@once
async def test_a_timeout_only_undoes_a_turn(sim):
    async def script(order, run):
        with trio.move_on_after(1):
            async with run.turn():
                order.state.count = 1
                await trio.sleep(2)

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    assert (await saga.end()).attempt == 1
    assert (await saga.call("show"))[2] == 0


def test_a_real_node_under_uvloop(tmp_path):
    async def script(order, run):
        items = await take_turns(order, run)
        async with asyncio.TaskGroup() as branches:
            if run.attempt == 1:
                branches.create_task(fail(NameError()))
        return items

    class Ends(list):
        def append(self, run):
            assert run.attempt > 2
            super().append(run)

    async def main():
        options = {"store": str(tmp_path / STORE), **HERE}
        async with (
            asyncio.timeout(60),
            aio.create_cluster("a", entities=[saga.cls], **options) as saga.node,
        ):
            await saga.call("begin")
            await until(lambda: saga.ends)

    saga = Saga(script, "asyncio", is_saga=True, attempts=1)
    saga.cls.handle_reminder = lambda *_: None
    saga.ends = Ends()
    uvloop.run(main())
    assert [(run.result, run.attempt) for run in saga.ends] == [([2], 3)]


@Promise("stuck-saga-resumes")
@pytest.mark.parametrize("has_index", [False, True])
async def test_each_engine_counts_the_stuck_and_the_held(
    store_url, monkeypatch, has_index
):
    index = SimpleNamespace(is_valid=lambda _: has_index)
    monkeypatch.setattr(stuck_count, "FAILING_INDEX", index)

    async def unstorable() -> int:
        return object()

    async def script(order, run):
        if order.key == "held":
            await run.step("a", unstorable)
        if order.key == "retrying":
            await run.step("a", fail, OSError())
        raise NameError

    def states_and_count(transaction):
        tasks = select(TaskFilter(None, None), ("", "", 0), 9, str, transaction)
        count = stuck_count.StuckCount().advanced("order", transaction)
        return [task["state"] for task in tasks], count.total

    saga, keys = Saga(script, is_saga=True), ["held", "retrying", "stuck"]
    async with node_with(store_url, entities=[saga.cls]) as saga.node:
        for key in keys:
            await saga.call("begin", key=key)
        read = saga.node.store.database().read_in_background
        with trio.fail_after(30):
            while await read(states_and_count) != (keys, 2):
                await trio.sleep(0.05)


@pytest.fixture
def no_jitter(monkeypatch):
    monkeypatch.setattr(
        failures, "retry_pause", lambda n, _, most=300: full_pause(n, most)
    )


@once
async def test_each_failure_doubles_the_stored_pause_up_to_ten_minutes(sim, no_jitter):
    saga, found = buggy("task"), []
    await saga.start(sim)
    for _ in range(11):
        await trio.sleep(0.2)
        [task], [left] = await failed(saga), saga.alarms()
        found.append((task["step"]["failures"], round(left)))
        assert await saga.repair("retry")
    assert found == [*enumerate([1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600], 1)]


@pytest.mark.parametrize(("seconds", "failures"), [(3599.5, 2), (3600.5, 1)])
@once
async def test_the_pauses_begin_anew_after_an_hour(
    sim, caplog, no_jitter, seconds, failures
):
    saga = buggy("task")
    await saga.start(sim)
    await trio.sleep(0.2)
    await sim.crash("a")
    await sim.skip(saga.alarms()[0] + seconds)
    saga.node = await sim.restart("a")
    await trio.sleep(0.4)
    assert [e.fields["tries"] for e in events(caplog, "task_stuck")] == [1, failures]


@pytest.mark.parametrize(
    ("where", "is_saga"), [("task", True), ("hook", True), ("hook", False)]
)
@once
async def test_the_log_has_the_remedy_and_one_traceback(sim, caplog, where, is_saga):
    await buggy(where, is_saga=is_saga).start(sim)
    await trio.sleep(0.3)
    [line] = events(caplog, "task_stuck")
    fields = {name: value for name, value in line.fields.items() if value is not None}
    assert fields.pop("at").startswith(f"{inspect.getfile(buggy)}:")
    assert fields == {
        "entity": "order/k",
        "task": "work",
        "tries": 1,
        "error": "NameError: typo",
        "remedy": f"mend the {where} or roll back; it goes on within ten minutes, "
        "or at `tasks retry --of order/k`",
    }
    traced = [record.event for record in caplog.records if record.exc_text]
    assert traced == ["task_stuck" if is_saga else "actor_crashed"]
    assert all(e.fields["event"] == "ended" for e in events(caplog, "actor_crashed"))


@pytest.mark.parametrize("secret", [False, True])
@once
async def test_the_log_has_a_hint_unless_the_error_is_secret(sim, caplog, secret):
    async def script(*_):
        await trio.sleep(1)

    await Saga(script, "asyncio", is_saga=True, secret=secret).start(sim)
    await trio.sleep(0.3)
    [line] = events(caplog, "task_stuck")
    assert ("hint=" in line.getMessage()) != secret


@once
async def test_a_stuck_hook_of_a_cancelled_task_keeps_its_pauses(sim, no_jitter):
    saga = buggy("hook")
    saga.script = lambda _, run: run.sleep("rest", 100)
    await saga.start(sim)
    await saga.call("cancel")
    await trio.sleep(5)
    await saga.kill()
    await trio.sleep(3)
    assert [round(b - a) for a, b in pairwise(saga.failures)] == [1, 2, 4]


@once
async def test_a_count_rises_with_each_page_and_falls_only_at_the_last(
    sim, monkeypatch
):
    async def unstorable() -> int:
        return object()

    async def script(order, run):
        if order.key in "ade":
            await run.step("a", unstorable)
        if order.key == "f":
            await run.step("a", fail, OSError())
        raise NameError

    def pages(count, transaction):
        counts = [count := count.advanced("order", transaction) for _ in range(4)]
        return [(each.total, each.held, "".join(each.keys)) for each in counts]

    monkeypatch.setattr(stuck_count, "PAGE", 3)
    monkeypatch.setattr(failures, "retry_pause", lambda *_: 600.0)
    saga = Saga(script, is_saga=True)
    await saga.start(sim, begins=False)
    for key in "abcdefg":
        await saga.call("begin", key=key)
    await trio.sleep(10)
    read = saga.node.store.database().read_in_background
    rising = await read(partial(pages, stuck_count.StuckCount()))
    assert rising == [(3, 1, "bc"), (5, 3, ""), (6, 3, "g"), (6, 3, "bc")]
    falling = await read(partial(pages, stuck_count.StuckCount(9, held=4)))
    assert falling == [(9, 4, "bc"), (9, 4, ""), *rising[2:]]


@once
async def test_a_run_that_gets_stuck_does_not_count_as_failed(sim):
    saga, metrics = buggy("task"), Metrics()
    await saga.start(sim, begins=False)
    await deploy(saga, saga.cls, middleware=[metrics])
    await saga.call("begin")
    await trio.sleep(0.3)
    assert total(metrics, "task_ends_total", outcome="cut")
    assert not total(metrics, "task_ends_total", outcome="failed")


@once
async def test_a_bug_in_the_cleanup_of_a_cancelled_saga_is_only_logged(sim, caplog):
    async def script(_, run):
        try:
            await run.sleep("rest", 100)
        finally:
            raise NameError

    await (saga := Saga(script, is_saga=True)).start(sim)
    await trio.sleep(1)
    await saga.call("cancel")
    run = await saga.end(within=1)
    assert (run.outcome, run.error) == ("cancelled", None)
    assert [e.event for e in events(caplog, "task_stuck", "task_failed")] == [
        "task_failed"
    ]


@pytest.mark.parametrize("is_saga", [False, True])
@once
async def test_unfit_arguments_fail_a_task_without_steps_unless_it_is_a_saga(
    sim, caplog, is_saga
):
    class Next(clusterkit.DurableEntity[Facts], kind="order"):
        @(clusterkit.saga if is_saga else clusterkit.task(durable=True))
        async def work(self, run, added): ...

    await (saga := Saga(lambda *_: saga.sleep(100))).start(sim)
    await deploy(saga, Next)
    await trio.sleep(0.3)
    assert saga.records() == [("work/steps", "parked")] * is_saga
    [line] = events(caplog, "task_stuck", "task_failed", "tasks_wait")
    assert line.event == ("task_stuck" if is_saga else "task_failed")


def test_the_place_of_an_error_keeps_the_end_of_a_long_path():
    code = fail.__code__.replace(co_filename="/deep" * 200 + "/orders.py")
    with pytest.raises(KeyError) as raised:
        FunctionType(code, {})(KeyError()).send(None)
    line = stored_line(raised.value)
    assert len(line) <= MAX_LINE
    assert f"/deep/orders.py:{code.co_firstlineno + 1}" in line
    assert stored_line(KeyError()) is None
