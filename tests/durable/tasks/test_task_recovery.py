"""What it costs a host to find and to hand on its tasks, and what it tells of that."""

from itertools import pairwise
from random import Random

import pytest
import trio

from clusterkit.errors import DecodeError, StoreError
from clusterkit.sagas.recovery import attempt_release, task_recovery
from clusterkit.sagas.stuck_count import StuckCount
from clusterkit.testing import simulated
from tests.durable.tasks.sagas import DAY, Saga, events, once
from tests.durable.tasks.scripted_hosts import LONG, World
from tests.promises import Promise
from tests.waiting import eventually


def calls_of(monkeypatch, owner, name):
    """Return a dict that gets the arguments of each call of a function, by its time."""
    calls, function, clock = {}, getattr(owner, name), trio.lowlevel.current_clock()

    def record(*args):
        calls[clock.current_time()] = args
        return function(*args)

    monkeypatch.setattr(owner, name, record)
    return calls


def gaps(times):
    return [round(b - a) for a, b in pairwise(times)]


@pytest.mark.parametrize(
    ("state", "pause"), [("none", 30), ("parked", 30), ("running", 5)]
)
@once
async def test_a_host_reads_often_only_while_tasks_run(sim, monkeypatch, state, pause):
    saga = Saga(
        lambda _, run: run.sleep("a", DAY) if state == "parked" else saga.sleep(DAY)
    )
    await saga.start(sim, begins=state != "none")
    await trio.sleep(15)
    reads = calls_of(monkeypatch, task_recovery, "_page")
    counts = calls_of(monkeypatch, StuckCount, "advanced")
    await trio.sleep(65)
    assert set(gaps(reads)) == {pause}
    assert not counts if state == "none" else 25 <= min(gaps(counts)) <= 30


@once
async def test_each_page_begins_after_the_last_record(sim, monkeypatch):
    monkeypatch.setattr(task_recovery, "PAGE", 3)
    world = await World(sim).start()
    for key in "abcdefg":
        await world.do(("start", key, LONG), key=key)
    reads = calls_of(monkeypatch, task_recovery, "_page")
    checks = calls_of(monkeypatch, task_recovery.TaskRecovery, "_commit_empty_turn")
    await trio.sleep(22)
    assert [key for _, (key, _), _ in reads.values()][:4] == ["", "c", "f", ""]
    assert not checks


@Promise("durable-task-restarts")
@once
async def test_a_page_that_fails_is_logged_and_read_again_each_second(
    sim, monkeypatch, caplog
):
    def refuse(*_):
        raise StoreError("permission denied")

    world = await World(sim).start()
    await world.do(("start", "n", LONG))
    await sim.crash("a")
    caplog.clear()  # the crash may have cut a read short
    with monkeypatch.context() as patch:
        patch.setattr(task_recovery, "_page", refuse)
        await sim.restart("a")
        await trio.sleep(2.5)
    [line] = [e for e in events(caplog, "tasks_not_read") if e.levelname == "WARNING"]
    assert "permission denied" in line.fields["error"]
    assert world.begun == [(1, "n")]
    await trio.sleep(1)
    assert world.begun == [(1, "n"), (2, "n")]


@once
async def test_crashed_entities_start_again_together_after_a_second(sim):
    async def script(_, run):
        async with run.turn():
            assert run.attempt > 1
        starts.append(sim.now)

    saga = Saga(script)
    await saga.start(sim, begins=False)
    for keys in "ab", "cd":  # the second pair crashes just after the first has started
        starts, since = [], sim.now
        for key in keys:
            await saga.call("begin", key=key)
            await trio.sleep(0.6)
        await trio.sleep(0 if keys == "ab" else 1)
        assert [start - since for start in starts] == pytest.approx([0.9] * 2, abs=0.2)


@once
async def test_a_shutdown_counts_the_attempts_that_it_cannot_refund(
    sim, monkeypatch, caplog
):
    monkeypatch.setattr(attempt_release, "BATCH", 2)
    world = await World(sim, attempts=5).start()
    await world.do(*(("start as", key, LONG) for key in "abcdefg"))
    world.store.execute(
        "create trigger refuse before update on ck_task when old.task_key = 'e' "
        "begin select raise(abort, 'read only'); end"
    )
    await sim.stop("a")
    assert events(caplog, "attempts_not_refunded")[0].fields["n"] == 3
    assert world.records("unfinished") == [(0,)] * 4 + [(1,)] * 3


@once
async def test_only_a_restart_after_a_death_is_a_warning(sim, caplog):
    caplog.set_level("INFO")
    world = await World(sim).start()
    await world.do(("start as", "x", LONG))
    for end in sim.stop, sim.crash:
        await end("a")
        await sim.restart("a")
        await trio.sleep(1)
    lines = [
        (line.levelname, *map(line.fields.get, ("task", "attempt", "reason")))
        for line in events(caplog, "task_restarted")
    ]
    assert lines == [
        ("INFO", "work['x']", 2, "its entity has moved or started anew"),
        ("WARNING", "work['x']", 3, "it has crashed, or its host has died"),
    ]


@Promise("durable-task-restarts")
@once
async def test_an_unknown_task_holds_up_no_later_one_of_its_entity(sim):
    world = await World(sim).start()
    await world.do(*(("start as", key, 1) for key in "abc"))
    for key, name in ("a", "newer"), ("b", "light"):
        world.store.execute(
            "update ck_task set name = :name where task_key = :key", name=name, key=key
        )
    await world.kill_and_restart()
    await eventually(lambda: world.hooks and not world.active(), 5)
    assert (world.lines(), world.records("name")) == (
        ["done c"],
        [("newer",), ("light",)],
    )
    await trio.sleep(10)
    assert world.node.statistics().entities[0].started == 1


@pytest.mark.parametrize("data", [b"\x07", b"\x92\x80\x90", b"\x91\x90"])
@once
async def test_a_record_without_arguments_fails_its_task(sim, data):
    world = await World(sim).start()
    await world.do(("start", "n", LONG))
    await sim.crash("a")
    world.store.execute("update ck_task set data = :data", data=data)
    await sim.restart("a")
    [run] = await eventually(lambda: world.hooks)
    assert type(run.error) is DecodeError
    assert str(run.error) == "the record of the task work holds no arguments"


@Promise("only-crashes-use-attempts")
@once
async def test_a_shutdown_releases_attempts_before_it_waits_for_anything(sim):
    async def script(_, run):
        await run.sleep("pause", LONG)

    saga = Saga(script, attempts=1, grace=60)
    await saga.start(sim)
    await trio.sleep(1)
    other = await sim.start("b", seeds=[saga.node.address])
    await sim.converged()
    sim.partition([other.name], ["a"])  # so a waits for b to acknowledge its end
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sim.stop, "a")
        await trio.sleep(0.1)
        assert saga.store.execute("select unfinished from ck_task") == [(0,)]


@Promise("only-crashes-use-attempts")
@once
async def test_a_death_before_the_method_began_leaves_it_its_only_attempt(sim):
    world = await World(sim, attempts=1).start()
    world.store.latency(0.5)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.do, ("start", "n", 100))
        while not world.records():
            await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
    world.store.latency(0)
    await world.kill_and_restart()
    await eventually(lambda: world.begun)
    await trio.sleep(1)
    await sim.stop("a")
    await sim.restart("a")
    await trio.sleep(101)
    assert world.outcomes() == ["done"]


@Promise("only-crashes-use-attempts")
@simulated(seeds=range(8))
async def test_no_commit_counts_an_attempt_that_a_shutdown_has_released(sim):
    async def script(_, run):
        await run.step("first", work, rng.uniform(0, 2))
        await run.step("second", work, LONG)

    async def work(seconds: float) -> None:
        await trio.sleep(seconds)

    async def begin(key):
        await trio.sleep(rng.uniform(0, 2))
        await saga.call("begin", key=key)

    rng, saga = Random(sim.seed), Saga(script, attempts=1, grace=60)
    await saga.start(sim)
    await trio.sleep(3)  # by now its second step keeps the host in its grace
    saga.store.latency(0.01, spread=0.5)
    async with trio.open_nursery() as nursery:
        for key in "abcde":
            nursery.start_soon(begin, key)
        await trio.sleep(rng.uniform(1.5, 3))
        nursery.start_soon(sim.stop, "a")
        await trio.sleep(rng.uniform(2, 5))
        await sim.crash("a")
        nursery.cancel_scope.cancel()
    assert set(saga.store.execute("select unfinished from ck_task")) == {(0,)}
