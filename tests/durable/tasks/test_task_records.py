"""The tasks of a durable entity are parts of its turns and commits."""

import pytest
import trio

from clusterkit import Config, DurableEntity, TaskGaveUp, TaskRunning, call, task
from clusterkit.errors import (
    ConfigError,
    DecodeError,
    EncodeError,
    Rejected,
    RemoteFault,
)
from clusterkit.sagas.recovery import task_recovery
from clusterkit.testing import simulated
from tests.durable.diaries import in_order
from tests.durable.tasks.scripted_hosts import LONG, STORE, Log, World
from tests.promises import Promise
from tests.waiting import eventually, until

once = simulated(seeds=[0])


@Promise("durable-task-restarts")
@Promise("hook-and-update-once")
@once
async def test_a_task_begins_after_the_commit_and_its_hook_removes_the_record(sim):
    world = await World(sim).start()
    world.store.latency(0.2)
    assert await world.do(("add", "x"), ("start", "n", "look", 5), 1) == [""]
    await until(lambda: world.seen)
    assert world.seen == [(True, ["x"])]
    assert world.records() == [("running", 1, 1, 0)]
    await trio.sleep(4)
    assert world.active() == 1  # beyond `idle`
    await world.settled()
    assert world.lines() == ["x", "done n"]
    assert await world.do() == []
    await eventually(lambda: not world.active())
    assert world.begun == [(1, "n")]


@Promise("durable-task-restarts")
@pytest.mark.parametrize("end", ["reject", "crash"])
@once
async def test_an_undone_turn_starts_nothing(sim, end):
    world = await World(sim).start()
    with pytest.raises((Rejected, RemoteFault)):
        await world.do(("start", "n"), "light", "look", end)
    assert await world.do() == []
    await trio.sleep(2)
    assert (world.begun, world.records(), world.seen) == ([], [], [(True, [])])


@Promise("failed-call-changes-nothing")
@once
async def test_an_undone_turn_cancels_and_deletes_nothing(sim):
    world = await World(sim).start()
    await world.do(("start", "n", 2))
    for step in "cancel", "delete":
        with pytest.raises(Rejected):
            await world.do(step, "reject")
    with pytest.raises(TaskRunning):
        await world.do(("start", "m"))
    await world.settled()
    assert (world.cut, world.lines()) == ([], ["done n"])


@Promise("hook-gets-outcome")
@once
async def test_a_new_start_follows_the_hook_of_the_cancelled_one(sim):
    world = await World(sim).start()
    await world.do(("start", "old", LONG))
    world.store.latency(0.2)
    assert await world.do("cancel", "look", ("start", "new", "look")) == [""]
    await world.settled()
    assert [seen[0] for seen in world.seen] == [False, True]
    assert world.seen[1][1] == ["cancelled None"]
    assert world.lines() == ["cancelled None", "done new"]


@once
async def test_starts_cannot_outrun_the_hooks_without_bound(sim):
    world = await World(sim).start()
    with pytest.raises(TaskRunning, match="1000 cancelled runs of the task work"):
        await world.do(*[("start", "n"), "cancel"] * 1001)
    await world.do(*[("start", "n"), "cancel"] * 2, ("start", "last"))
    await world.settled()
    assert world.lines() == ["cancelled None", "cancelled None", "done last"]


@Promise("hook-gets-outcome")
@once
async def test_a_task_that_its_own_turn_cancels_has_only_its_hook(sim):
    world = await World(sim).start()
    await world.do(("start", "n"), "cancel")
    await world.settled()
    assert (world.begun, world.lines()) == ([], ["cancelled None"])


@Promise("cancel-stops-task")
@once
async def test_a_cancelled_task_gets_no_turn_while_the_commit_is_under_way(sim):
    world = await World(sim).start()
    await world.do(("start", "n", 0.5, ("turn", ("add", "late"))))
    world.store.latency(2)
    await world.do("cancel")
    await world.settled()
    assert world.lines() == ["cancelled None"]


@Promise("hook-gets-outcome")
@Promise("hook-and-update-once")
@once
async def test_the_hook_of_a_cancelled_task_outlives_its_host(sim):
    world = await World(sim, hook=[1], attempts=1).start()
    await world.do(("start", "n", LONG))
    await world.do("cancel")
    await world.kill_and_restart()
    await world.settled()
    assert (world.begun, world.lines()) == ([(1, "n")], ["cancelled None"])


@Promise("task-writes-between-handlers")
@once
async def test_only_a_turn_has_the_state_and_its_end_waits_for_the_commit(sim):
    world = await World(sim).start()
    world.store.latency(0.2)
    outside = ("try", ("add", "before")), ("try", "cancel")
    await world.do(("start", "n", *outside, ("turn", ("add", "x")), "look", *outside))
    await world.settled()
    assert world.seen.pop(2) == (True, ["x"])
    assert len(world.seen) == 4
    assert all("async with run.turn()" in str(error) for error in world.seen)


@once
async def test_rejected_undoes_the_turn_of_a_task_and_nothing_else(sim):
    world = await World(sim).start()
    refused = "turn", ("add", "x"), ("post", ("add", "y")), "reject"
    await world.do(
        ("start", "n", ("try", refused), ("turn", ("post", ("add", "z"))), 1)
    )
    await world.settled()
    assert [type(error) for error in world.seen] == [Rejected]
    assert (world.begun, world.lines()) == ([(1, "n")], ["z", "done n"])


@Promise("only-crashes-use-attempts")
@once
async def test_a_task_does_not_go_on_after_a_turn_that_is_not_committed(sim):
    world = await World(sim, attempts=1).start()
    await world.do(("start", "n", 1, ("try", ("turn", ("add", "x"))), "look"))
    world.store.down()
    await until(lambda: world.cut)
    await trio.sleep(3)
    assert world.seen == []
    world.store.up()
    await world.settled()  # without a caller, and with no attempt used up
    assert (world.begun, world.lines()) == ([(1, "n"), (2, "n")], ["x", "done n"])


@once
async def test_the_arguments_of_a_task_are_not_the_state(sim):
    world = await World(sim).start()
    world.node._runtime.copies = False  # as outside of a simulation
    await world.do(("add", "x"), "light")
    await world.do(("add", "y"))
    assert world.records() == []
    await eventually(lambda: world.hooks)
    assert world.seen == [["x"]]


@once
async def test_what_cannot_be_stored_is_refused_at_the_start(sim):
    world = World(sim, init=[("try", ("start", object())), ("try", ("start as", "\0"))])
    await world.start()
    assert await world.do() == []
    assert [type(error) for error in world.seen] == [EncodeError, ConfigError]


@Promise("answer-means-committed")
@once
async def test_turns_that_share_a_commit_leave_the_last_word(sim):
    world = await World(sim).start()
    await world.do()
    world.store.latency(0.5)
    turns = (
        [("add", "x")],
        [("start as", "a", LONG)],
        [("start", "b", LONG)],
        ["cancel"],
    )
    await in_order(*(world.do(*steps) for steps in turns))
    assert world.records("task_key, state") == [("a", "running"), ("", "cancelled")]


# Hosts that end.


@Promise("durable-task-restarts")
@once
async def test_tasks_go_on_at_another_host_without_a_caller(sim):
    world = await World(sim).start()
    await world.start("b")
    await sim.converged()
    keys = [f"k{n}" for n in range(6)]
    for key in keys:
        await world.do(("start as", key, 3), key=key)
    lost = [key for key in keys if world.node.owner(key, kind="job").id == "a"]
    await sim.crash("a")
    await world.settled()
    assert 0 < len(lost) < len(keys)
    assert sorted(note for attempt, note in world.begun if attempt == 2) == lost
    assert sorted(run.key for run in world.hooks) == keys


@once
async def test_init_sees_a_task_that_goes_on(sim):
    world = await World(sim, init=["look"]).start()
    await world.do(("start", "n", LONG))
    await world.kill_and_restart()
    await until(lambda: len(world.begun) == 2, 1)
    assert [running for running, _ in world.seen] == [False, True]


@Promise("durable-task-restarts")
@Promise("only-crashes-use-attempts")
@once
async def test_a_move_to_a_new_host_raises_the_attempt_and_uses_up_none(sim):
    world, keys = await World(sim, attempts=1).start(), "uvwxyz"
    for key in keys:
        await world.do(("start as", key, 20), key=key)
    await world.start("b")
    await sim.converged()
    await world.settled()
    moved = [key for key in keys if world.node.owner(key, kind="job").id == "b"]
    assert moved
    assert sorted(world.begun) == [(1, key) for key in keys] + [(2, k) for k in moved]
    assert world.outcomes() == ["done"] * len(keys)


@Promise("only-crashes-use-attempts")
@pytest.mark.parametrize(
    ("steps", "gives_up"),
    [([], True), ([("turn",)], True), ([("turn", ("add", "x"))], False)],
)
@once
async def test_deaths_use_up_the_attempts_unless_a_turn_makes_progress(
    sim, steps, gives_up
):
    world = await World(sim, attempts=2).start()
    await world.do(("start", "n", *steps, 1))
    for _ in range(2):
        await trio.sleep(0.5)
        await world.kill_and_restart()
    await world.settled()
    [run] = world.hooks
    assert isinstance(run.error, TaskGaveUp) == gives_up
    assert ("2 attempts: its host has died in each" in str(run.error)) == gives_up
    assert [attempt for attempt, _ in world.begun] == [1, 2, 3][: 3 - gives_up]


@Promise("durable-task-restarts")
@Promise("only-crashes-use-attempts")
@once
async def test_deploys_and_crashes_of_handlers_use_up_no_attempt(sim):
    world = await World(sim, attempts=1).start()
    await world.do(("start", "n", 10))
    with pytest.raises(RemoteFault):
        await world.do("crash")
    for old, new in "ab", "bc":
        await world.start(new)
        await sim.converged()
        await sim.stop(old)
        await until(lambda: len(world.begun) > len(world.cut), 1)
    await world.settled()
    assert world.outcomes() == ["done"]
    assert world.hooks[0].attempt == len(world.begun) >= 3


@Promise("only-crashes-use-attempts")
@pytest.mark.parametrize(("roster", "starts"), [(True, 2), (False, 3)])
@once
async def test_two_sides_of_a_partition_do_not_use_up_each_others_attempts(
    sim, roster, starts
):
    world = await World(sim).start(config=Config(roster=roster))
    await world.start("b", config=Config(roster=roster))
    await sim.converged()
    await world.do(("start", "n", *[3, ("turn",)] * 20))
    sim.network.partition({"a"}, {"b"})
    await trio.sleep(40)
    assert len(world.begun) == starts
    sim.network.heal()
    await eventually(lambda: not world.records(), 120)
    assert world.lines() == ["done n"]


@Promise("only-crashes-use-attempts")
@once
async def test_a_turn_that_always_crashes_uses_up_the_attempts(sim):
    world = await World(sim).start()
    await world.do(
        ("start", "n", ("turn", ("add", "x")), ("turn", ("add", "y"), "crash"))
    )
    await world.settled()
    assert world.lines() == ["x", "x", "x", "failed None"]
    assert str(world.hooks[0].error) == (
        "the task work has used up its 3 attempts: in 3 its own turn or hook has crashed "
        "the entity; remove the cause that the logs show, and start it again"
    )


@once
async def test_a_hook_that_always_crashes_loses_the_task(sim, caplog):
    world = await World(sim, hook=["crash"]).start()
    await world.do(("start", "n", ("turn", ("add", "x"))))
    await world.settled()
    await trio.sleep(3)
    assert world.outcomes() == ["done"] * 3 + ["failed"]
    assert world.lines() == ["x"] * 3
    assert "entity_lost entity=job/k reason='its task work is dropped" in caplog.text


@once
async def test_a_hook_that_never_outlives_its_host_loses_the_task(sim, caplog):
    world = await World(sim, hook=[LONG], attempts=1).start()
    await world.do(("start", "n"))
    for n in range(6):
        await trio.sleep(0.5)
        while len(world.hooks) <= n:
            await trio.sleep(1)
        await world.kill_and_restart()
    await world.settled()
    await eventually(lambda: "its hook has not ended" in caplog.text)
    assert world.outcomes() == ["done"] + ["failed"] * 5


@Promise("durable-task-restarts")
@once
async def test_an_entity_that_cannot_start_keeps_its_task(sim, caplog):
    world = await World(sim, attempts=2).start()
    await world.do(("start", "n", 1))
    world.init = ["crash"]
    await world.kill_and_restart()
    await trio.sleep(8)
    assert "tasks_wait entity=job/k" in caplog.text
    world.init = []
    await world.settled()
    assert (world.begun, world.outcomes()) == ([(1, "n"), (2, "n")], ["done"])


# Deletions, and other writers.


@Promise("cancel-stops-task")
@pytest.mark.parametrize("by", ["entity", "task", "store"])
@once
async def test_a_deletion_ends_tasks_without_their_hooks(sim, by):
    world = await World(sim).start()
    own = [("turn", "delete")] if by == "task" else []
    await world.do(("add", "x"), ("start as", "a", LONG), ("start", "b", *own, LONG))
    if by == "entity":
        await world.do("delete")
    elif by == "store":
        assert await world.node.store.delete("job", "k")
    await eventually(lambda: len(world.cut) == 2)
    await eventually(lambda: not world.active())
    assert (world.records(), world.lines(), world.hooks) == ([], None, [])


@Promise("durable-task-restarts")
@once
async def test_a_start_after_a_deletion_counts(sim):
    world = await World(sim).start()
    await world.do(("start", "old", LONG))
    await world.do("delete", ("start", "new"))
    await world.settled()
    assert (world.cut, world.lines()) == (["old"], ["done new"])


@Promise("durable-task-restarts")
@once
async def test_a_running_entity_finds_the_record_of_another_writer(sim):
    world = await World(sim).start()
    await world.do(("start as", "a", LONG))
    world.store.execute(
        "insert into ck_task select kind, key, id + 1, name, 'b', state, 1, 1, 0, :data "
        "from ck_task",
        data=b"\xc1",
    )
    world.store.execute("update ck_state set version = version + 1 where key = 'k'")
    [run] = await eventually(lambda: world.hooks)
    assert (run.key, type(run.error)) == ("b", DecodeError)


@Promise("durable-task-restarts")
@once
async def test_a_record_waits_for_a_class_that_has_its_task(sim, caplog):
    world = await World(sim).start()
    await world.do(("start", "n", 1))
    await sim.crash("a")
    world.store.execute("update ck_task set name = 'newer'")
    world.node = await sim.restart("a")
    await trio.sleep(1)
    assert not world.active()
    assert (await world.do(), len(world.records())) == ([], 1)
    assert "task_unknown entity=job/k task=newer" in caplog.text
    await world.do("delete")
    assert world.records() == []


@once
async def test_records_cost_one_page_at_a_time_until_the_hosts_change(sim, monkeypatch):
    reads, page = [], task_recovery._page
    monkeypatch.setattr(task_recovery, "PAGE", 2)
    monkeypatch.setattr(task_recovery, "_page", lambda *a: reads.append(a) or page(*a))
    world = await World(sim).start()
    for n in range(9):
        await world.do(("start", n, LONG), key=f"k{n}")
    await world.kill_and_restart()
    await until(lambda: len(world.begun) == 18, 1)
    await trio.sleep(1)
    reads.clear()
    [before] = world.store.execute("select total_changes()")
    await trio.sleep(6 * task_recovery.PAUSE)
    assert len(reads) == 6
    assert world.store.execute("select total_changes()") == [before]
    assert (len(world.begun), world.active()) == (18, 9)


@Promise("only-crashes-use-attempts")
@once
async def test_a_shutdown_without_time_for_an_entity_uses_up_no_attempt(sim):
    world = await World(sim).start()
    await world.do(("start", "n", LONG))
    await world.node.entity(world.Job, "k").post(world.Job.do, "look", LONG)
    await until(lambda: world.seen)
    await sim.stop("a")
    assert world.records() == [("running", 1, 0, 0)]


@once
async def test_a_host_that_is_slow_to_join_starts_no_task_of_the_others(sim):
    begun = []

    class Job(DurableEntity[Log], kind="job"):
        @call
        async def begin(self):
            await self.work.start()

        @task(durable=True, grace=LONG)
        async def work(self, run):
            begun.append(self.node.name)
            await trio.sleep(100)

    options = {"entities": [Job], "store": STORE}
    a = await sim.start("a", **options)
    await a.entity(Job, "one").call(Job.begin)
    sim.network.partition({"b"})
    await sim.start("b", seeds=["a@a:7022"], **options)
    await trio.sleep(8)
    sim.network.heal()
    await trio.sleep(30)
    assert begun == ["a"]

    await sim.crash("a")
    await sim.crash("b")
    await sim.start("c", seeds=["a@a:7022"], **options)  # its seed stays dead
    await trio.sleep(30)
    assert begun == ["a", "c"]


@once
async def test_a_new_host_cuts_a_slow_sweep_short(sim, monkeypatch):
    class Other(DurableEntity[None], kind="other"): ...

    reads, page = [], task_recovery._page
    monkeypatch.setattr(task_recovery, "PAGE", 1)
    world = await World(sim).start()
    for n in range(3):
        await world.do(("start", n, LONG), key=f"k{n}")
    monkeypatch.setattr(task_recovery, "_page", lambda *a: reads.append(a) or page(*a))
    await eventually(lambda: reads, 40)
    await trio.sleep(1)
    await sim.start("b", entities=[Other], store=STORE, seeds=[world.node.address])
    await trio.sleep(2)
    assert [key for _, (key, _), _ in reads[:5]] == ["", "", "k0", "k1", "k2"]


@once
async def test_a_task_without_failures_stores_only_its_arguments_and_their_names(sim):
    world = await World(sim, attempts=5).start()
    await world.do("light", ("start", "n", LONG))
    names_and_no_failures = [["*steps", "note", "**+"], bytes(10)]
    stored = [[LONG], {"note": "n"}, names_and_no_failures]
    assert world.records("data") == [(world.node.store.encode(stored),)]


@once
async def test_tasks_of_one_turn_end_in_the_order_of_their_starts_after_a_restart(sim):
    world = await World(sim, hook=[1]).start()
    assert await world.do(("start", "a"), "cancel", ("start", "b"), "cancel") == []
    assert await world.do(("start", "c")) == [""]
    await world.kill_and_restart()
    await world.settled()
    assert world.lines() == ["cancelled None", "cancelled None", "done c"]
