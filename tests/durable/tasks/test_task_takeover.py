"""In a partition whose sides all reach the store, one side runs a durable task."""

from collections import Counter
from itertools import pairwise

import pytest
import trio

from clusterkit import DurableEntity, call, task
from clusterkit.actors.turn import WAKE
from clusterkit.entities.admission import wake_ups
from clusterkit.entities.failures import full_pause
from clusterkit.errors import NewerState, StoreError
from clusterkit.sagas.recovery import takeover
from clusterkit.sagas.recovery.takeover import Takeover
from clusterkit.testing import simulated
from tests.durable.tasks.scripted_hosts import STORE
from tests.promises import Promise
from tests.waiting import eventually

once = simulated(seeds=[0])


class Sides:
    """Hosts that are parted while a task takes steps, and commits after each."""

    def __init__(self, sim, step, steps=1000, *, init_writes=False):
        self.sim, self.begun, self.done, self.running = sim, [], [], []
        world = self

        class Walk(DurableEntity[dict[str, int]], kind="walk"):
            async def init(self):
                if init_writes:
                    self.note()

            @call
            async def begin(self):
                self.state["steps"] = 0
                await self.walk.start()

            @call
            def show(self):
                return self.state["steps"]

            @call
            def note(self):
                self.state["notes"] = self.state.get("notes", 0) + 1

            @call
            def remove(self):
                self.delete()

            @task(durable=True)
            async def walk(self, run):
                world.begun.append(self.node.name)
                world.running.append(self.node.name)
                try:
                    async with run.turn():
                        taken = self.state["steps"]
                    for n in range(taken, steps):
                        await trio.sleep(step)
                        async with run.turn():
                            self.state["steps"] += 1
                        world.done.append(n)
                finally:
                    world.running.remove(self.node.name)

        self.cls = Walk

    async def part(self, hosts="ab"):
        sim = self.sim
        for name in hosts:
            seeds = [node.address for node in sim.nodes.values()]
            await sim.start(name, entities=[self.cls], store=STORE, seeds=seeds)
        await sim.converged()
        await trio.sleep(2)
        await self.call("a", self.cls.begin)
        sim.partition(*({name} for name in hosts))
        return self

    async def call(self, host, handler):
        return await self.sim.nodes[host].entity(self.cls, "k").call(handler)

    async def winner_and_loser(self):
        await trio.sleep(30)
        [winner] = self.running
        return winner, "b" if winner == "a" else "a"


@pytest.mark.parametrize(
    ("hosts", "init_writes"),
    [("ab", False), ("ab", True), ("abcd", False)],
)
@once
async def test_one_side_makes_progress(sim, hosts, init_writes):
    world = await Sides(sim, 3, init_writes=init_writes).part(hosts)
    await trio.sleep(60)
    assert len(world.done) > 12
    assert len(world.begun) <= 2 * len(hosts)
    assert len(world.running) == 1


@pytest.mark.parametrize("hosts", ["ab", "abc"])
@once
async def test_a_task_that_is_silent_for_minutes_ends(sim, hosts):
    world = await Sides(sim, 400, steps=1).part(hosts)
    await eventually(lambda: world.done, 1000)
    await trio.sleep(30)  # another side would take over within this time
    assert (world.done, world.running) == ([0], [])
    assert len(world.begun) <= 2 * len(hosts)


@once
async def test_reads_on_the_losing_side_leave_the_task_alone(sim):
    world = await Sides(sim, 3).part()
    winner, loser = await world.winner_and_loser()
    begun, first = len(world.begun), await world.call(loser, world.cls.show)
    for _ in range(20):
        await trio.sleep(1)
        await world.call(winner, world.cls.show)
        last = await world.call(loser, world.cls.show)
    assert last >= first + 6
    assert len(world.begun) == begun


@once
async def test_the_task_follows_the_side_that_writes(sim):
    world = await Sides(sim, 3).part()
    _, loser = await world.winner_and_loser()
    begun, done = len(world.begun), len(world.done)
    for _ in range(20):
        await world.call(loser, world.cls.note)
        await trio.sleep(1)
    assert world.begun[begun:] == [loser]
    assert len(world.done) >= done + 5


@Promise("durable-task-restarts")
@pytest.mark.parametrize("has_calls", [False, True])
@once
async def test_the_loser_takes_over_from_a_winner_that_dies(sim, has_calls):
    world = await Sides(sim, 3).part()
    winner, loser = await world.winner_and_loser()
    if has_calls:
        await world.call(loser, world.cls.show)
        await trio.sleep(4)
    await sim.crash(winner)
    await eventually(lambda: world.running == [loser], 23)


@Promise("durable-task-restarts")
@once
async def test_the_loser_survives_a_deploy_on_the_other_side(sim, caplog):
    world = await Sides(sim, 3).part()
    winner, loser = await world.winner_and_loser()

    class Newer(world.cls, kind="walk", version=2):
        @staticmethod
        def migrate(data, version):
            return data

    await sim.crash(winner)
    await sim.start("new", entities=[Newer], store=STORE)
    await eventually(lambda: "tasks_wait" in caplog.text, 60)
    with pytest.raises(NewerState):
        await world.call(loser, world.cls.show)
    await eventually(lambda: world.running == ["new"], 60)


@Promise("durable-task-restarts")
@pytest.mark.parametrize("gap", [2, 0])
@once
async def test_a_task_begins_after_a_deletion_on_the_losing_side(sim, gap):
    world = await Sides(sim, 3).part()
    _, loser = await world.winner_and_loser()
    await world.call(loser, world.cls.remove)
    await trio.sleep(gap)
    await world.call(loser, world.cls.begin)
    await eventually(lambda: loser in world.running, 2)


@once
async def test_the_heartbeats_end_with_the_partition(sim):
    world = await Sides(sim, 1000).part()
    await trio.sleep(10)
    await world.call("a", world.cls.show)  # it finds that it is stale
    await trio.sleep(50)
    store, version = sim.store(STORE), "select version from ck_state where key = 'k'"
    before = store.execute(version)
    await trio.sleep(4)
    assert store.execute(version) != before
    sim.heal()
    await sim.converged()
    await trio.sleep(5)
    before = store.execute(version)
    await trio.sleep(12)
    assert store.execute(version) == before
    assert world.running == [sim.nodes["a"].owner("k", kind="walk").id]


@pytest.mark.parametrize(("gap", "steps"), [(1, 0), (5, 11)])
@once
async def test_writes_on_both_sides_slow_a_task_down_unless_it_progresses(
    sim, gap, steps
):
    world = await Sides(sim, 3).part()
    await world.winner_and_loser()
    begun, done = len(world.begun), len(world.done)
    for n in range(60 // gap):
        await world.call("ab"[n % 2], world.cls.note)
        await trio.sleep(gap)
    assert len(world.begun) - begun <= 14
    assert len(world.done) - done >= steps
    sim.heal()
    done = len(world.done)
    await eventually(lambda: len(world.done) > done + 1, 20)


@Promise("hook-and-update-once")
@pytest.mark.parametrize("writer", ["a", "b", None])
@pytest.mark.parametrize("outcome", ["cancelled", "failed"])
@once
async def test_one_side_finishes_a_slow_hook_that_is_all_that_is_left(
    sim, outcome, writer
):
    world, hooks = Sides(sim, 0), []

    class Walk(world.cls, kind="walk"):
        @call
        async def begin(self):
            await self.rest.start()
            if outcome == "cancelled":
                await self.rest.cancel()

        @task(durable=True, attempts=1)
        async def rest(self, run):
            await trio.sleep_forever()

        @rest.ended
        async def rested(self, run):
            hooks.append(run.outcome)
            await trio.sleep(25)

    world.cls = Walk
    await world.part()
    with trio.fail_after(130):
        while sim.store(STORE).execute("select 1 from ck_task"):
            await trio.sleep(3)
            if writer:
                await world.call(writer, Walk.note)
    assert set(hooks) == {outcome}
    assert len(hooks) <= 4 + bool(writer)  # twice on each side; a write moves it


@once
async def test_many_conflicts_share_a_task_and_poll_in_batches(sim, monkeypatch):
    world, polls = Sides(sim, 1000), Counter()
    node = await sim.start("a", entities=[world.cls], store=STORE)
    walks = [node.entity(world.cls, n) for n in range(40)]
    for walk in walks:
        await walk.call(world.cls.begin)

    def is_free(*args, original=Takeover._poll_is_free):
        polls[trio.current_time()] += 1
        return original(*args)

    monkeypatch.setattr(Takeover, "_poll_is_free", is_free)
    monkeypatch.setattr(wake_ups, "WAKE_UPS", 8)
    await trio.sleep(1)
    before = trio.lowlevel.current_statistics().tasks_living
    sim.store(STORE).execute(
        "update ck_state set version = version + 1 where kind = 'walk'"
    )
    async with trio.open_nursery() as nursery:
        for walk in walks:
            nursery.start_soon(walk.call, world.cls.show)
    await eventually(lambda: len(world.begun) == 80, 30)
    assert max(polls.values()) <= 8
    assert trio.lowlevel.current_statistics().tasks_living < before + 10


@once
async def test_one_stale_commit_without_a_rival_starts_no_heartbeats(sim):
    world, store = await Sides(sim, 400).part("a"), sim.store(STORE)
    await trio.sleep(1)
    store.execute("update ck_state set version = version + 1")
    await world.call("a", world.cls.note)
    await trio.sleep(5)
    assert world.begun == ["a", "a"]
    before = store.execute("select version from ck_state")
    await trio.sleep(30)
    assert store.execute("select version from ck_state") == before


@once
async def test_a_loser_that_cannot_read_the_store_leaves_the_task_alone(sim):
    world = await Sides(sim, 3).part()
    winner, loser = await world.winner_and_loser()
    begun = len(world.begun)
    sim.store(STORE).down(loser)
    await trio.sleep(30)
    sim.store(STORE).up(loser)
    await trio.sleep(15)
    assert (world.running, len(world.begun)) == ([winner], begun)
    await sim.crash(winner)
    await eventually(lambda: world.running == [loser], 30)


@once
async def test_a_loser_neither_takes_nor_declines_the_offer_of_a_slot(sim):
    world = await Sides(sim, 3).part()
    sides = await world.winner_and_loser()
    [(key, id_)] = sim.store(STORE).execute("select key, id from ck_task")
    offer = f"walk/{key}", WAKE, ("slot", id_, "send", "api"), {}, 5
    answers = [await sim.nodes[side]._runtime.call(side, *offer) for side in sides]
    assert answers == [True, None]


async def lose(world, handler, *, to_attempt=False):
    """Commit as a rival does; return the seconds until the lone host runs the task again."""
    store, begun, since = world.sim.store(STORE), len(world.begun), world.sim.now
    store.execute("update ck_state set version = version + 1 where key = 'k'")
    store.execute("update ck_task set attempt = attempt + :n", n=int(to_attempt))
    await world.call("a", handler)
    while len(world.begun) == begun:
        assert world.sim.now < since + 60
        await trio.sleep(0.1)
    return world.sim.now - since


async def commits_in(sim, seconds):
    query, versions = "select version from ck_state where key = 'k'", set()
    for _ in range(2 * seconds):
        versions.update(sim.store(STORE).execute(query))
        await trio.sleep(0.5)
    return len(versions) - 1


@pytest.mark.parametrize(
    ("step", "pauses"), [(1000, [0, 0, 4, 8]), (1.2, [0, 0, 0, 0])]
)
@once
async def test_pauses_begin_with_the_third_loss_since_any_progress(
    sim, monkeypatch, step, pauses
):
    monkeypatch.setattr(takeover, "retry_pause", lambda n, _: full_pause(n, 300))
    world = await Sides(sim, step).part("a")
    for pause in pauses:
        await trio.sleep(1.5)
        assert pause <= await lose(world, world.cls.note) < pause + 0.7
    await trio.sleep(1.5)
    if not any(pauses):
        assert [int(await lose(world, world.cls.note)) for _ in range(3)] == [0, 0, 4]


@once
async def test_a_silent_rival_has_ten_seconds_and_then_sees_heartbeats(sim):
    world = await Sides(sim, 1000).part("a")
    await trio.sleep(1)
    assert 10.8 <= await lose(world, world.cls.show, to_attempt=True) < 11.75
    assert await commits_in(sim, 1) == 1
    assert await commits_in(sim, 16) == 5


@once
async def test_a_second_loss_shows_a_rival_even_without_its_attempt(sim):
    world = await Sides(sim, 1000).part("a")
    await trio.sleep(1)
    for heartbeats in 0, 2:
        assert 0.8 <= await lose(world, world.cls.show) < 1.5
        assert await commits_in(sim, 5) == heartbeats


@once
async def test_a_conflict_ends_with_its_tasks_and_the_next_begins_anew(sim):
    world = await Sides(sim, 1000).part("a")
    for _ in range(3):
        await trio.sleep(1)
        assert await lose(world, world.cls.show) < 1.5
        assert await commits_in(sim, 1) == 0
        await world.call("a", world.cls.remove)
        await trio.sleep(1)
        await world.call("a", world.cls.begin)


@once
async def test_an_outage_of_the_store_slows_the_polls_and_is_no_silence(
    sim, monkeypatch
):
    async def outage():
        await trio.sleep(5)
        with monkeypatch.context() as patch:
            patch.setattr(
                type(sim.nodes["a"]._runtime.entities.durables), "load", refuse
            )
            await trio.sleep(10)

    async def refuse(*_):
        polls.append(sim.now)
        raise StoreError("down")

    world, polls = await Sides(sim, 1000).part("a"), []
    await trio.sleep(1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(outage)
        assert 25 <= await lose(world, world.cls.show, to_attempt=True) < 27
    assert min(b - a for a, b in pairwise(polls)) > 0.7


@pytest.mark.parametrize(("seconds", "heartbeats"), [(290, 2), (310, 0)])
@once
async def test_a_single_loss_is_forgotten_after_five_minutes(sim, seconds, heartbeats):
    world = await Sides(sim, 1000).part("a")
    for pause in 1, seconds:
        await trio.sleep(pause)
        await lose(world, world.cls.show)
    assert await commits_in(sim, 5) == heartbeats
