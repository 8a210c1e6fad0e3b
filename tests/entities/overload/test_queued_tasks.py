"""A durable task without a place is stored, and begins when its host has room."""

import pytest
import trio

from clusterkit import Config, DurableEntity, Rejected, call, task
from clusterkit.errors import CallError
from clusterkit.sagas import room
from tests.durable.tasks.sagas import events, on_both_loops, once
from tests.entities.overload.mailers import IDLE, STORE, Mailers
from tests.promises import Promise
from tests.waiting import until


async def full(sim, queued="", seconds=20, loop="trio"):
    """Return a host whose only place is taken for some seconds, with tasks behind it."""
    world = Mailers(sim, loop, max_tasks=1)
    await world.start()
    await world.post(["first"], seconds)
    await world.post(queued, 1)
    return world


@Promise("tasks-wait-on-full-host")
@on_both_loops
@once
async def test_queued_tasks_leave_memory_and_begin_oldest_first(sim, loop):
    world = await full(sim, "zyx", loop=loop)
    await trio.sleep(15)
    assert world.rows("attempt, unfinished") == [(1, 1)] + [(0, 0)] * 3
    assert len(sim.nodes["a"]._runtime.registry.tasks) == 1
    assert max(world.starts.values()) == 1  # no sweep has started them
    assert await world.ref("x").within(30).result(world.cls.send) == "x"
    await world.finish(1)
    assert (world.begun, world.most) == (["first", *"zyx"], 1)
    assert set(world.ends.values()) == {("done", 1)}


@Promise("work-starts-at-once")
@Promise("tasks-wait-on-full-host")
@once
async def test_the_last_place_is_taken_at_once_and_so_is_one_that_gets_free(sim):
    world = Mailers(sim, max_tasks=3)
    await world.start()
    began = sim.now
    await world.post("a", 2)
    await world.post("bcde", 5)
    assert world.begun == [*"abc"]
    await trio.sleep(began + 1.95 - sim.now)
    assert world.begun == [*"abc"]
    await trio.sleep(0.2)
    assert world.begun == [*"abcd"]
    await world.finish(10)


@pytest.mark.parametrize("pause", [0, 2 * IDLE])
@once
async def test_a_cancel_and_a_deletion_need_no_place(sim, pause):
    world = await full(sim, "xyz")
    await trio.sleep(pause)
    await world.call("x", "cancel")
    await world.call("y", "remove")
    with pytest.raises(Rejected):
        await world.call("z", "cancel", rejects=True)
    await trio.sleep(0.5)
    assert world.ends == {"x": ("cancelled", 1)}
    assert world.room().queued == {"mail": 1}
    await world.finish(25)
    assert world.begun == ["first", "z"]


@Promise("tasks-wait-on-full-host")
@once
async def test_a_start_that_is_undone_returns_its_place(sim):
    world = Mailers(sim, max_tasks=1)
    await world.start()
    for key in "ab":  # the first gets a place, and the second is queued
        with pytest.raises(Rejected):
            await world.call("k", "begin", key, 1, rejects=True)
        await world.call("k", "begin", key, 1)
    await world.finish(3)
    assert (world.begun, world.most) == (["ka", "kb"], 1)


@once
async def test_a_new_start_under_the_same_key_queues_anew(sim):
    world = await full(sim, seconds=3)
    await world.call("k", "begin", "a", 1)
    await world.post("x", 1)
    await world.call("k", "cancel", "a")
    await world.call("k", "begin", "a", 1)
    await world.finish(6)
    assert world.begun == ["first", "x", "ka"]


@pytest.mark.parametrize("max_tasks", [1, 2])
@once
async def test_a_task_that_its_hook_restarts_pauses_without_a_place(sim, max_tasks):
    """Its failed run still has a place in the hook. So with only one, the start is queued."""
    failures, others = [], []

    class Poller(DurableEntity[int], kind="poller"):
        @call
        async def begin(self):
            await self.poll.start()

        @task(durable=True)
        async def poll(self, _):
            if self.key == "failing":
                failures.append(sim.now)
                raise ConnectionError
            others.append(self.key)
            await trio.sleep_forever()

        @poll.ended
        async def poll_ended(self, _):
            await self.poll.start()

    config = Config(max_tasks=max_tasks)
    node = await sim.start("a", store=STORE, entities=[Poller], config=config)
    sim.store(STORE).latency(0.05)
    await node.entity(Poller, "failing").call(Poller.begin)
    await until(lambda: len(failures) >= 7)
    assert failures[6] - failures[5] >= 8
    await trio.sleep(1)
    for key in range(max_tasks):
        await node.entity(Poller, key).call(Poller.begin)
    await trio.sleep(1)
    assert len(others) == max_tasks


@once
async def test_a_task_of_init_takes_a_place_only_once_its_key_is_stored(sim):
    world = Mailers(sim, max_tasks=1)
    await world.start()
    await world.call("eager1", "look")
    await world.post("x", 1)
    await world.call("eager2", "look")
    await trio.sleep(2)
    assert (world.begun, world.rows()) == (["x"], [])
    for key in "eager1", "eager2":
        await world.call(key, "block", 0)
    await world.finish(25)
    assert (world.begun, world.most) == (["x", "eager1", "eager2"], 1)
    assert set(world.ends.values()) == {("done", 1)}


@Promise("tasks-wait-on-full-host")
@on_both_loops
@once
async def test_a_waiting_parent_takes_no_place(sim, loop):
    world = Mailers(sim, loop, max_tasks=1)
    await world.start()
    for key in "pq":
        await world.ref(key).post(world.cls.batch, 2, 2 * IDLE)
    await world.finish(40)
    assert (len(world.sent), world.most) == (4, 1)


@pytest.mark.parametrize(("rest", "most"), [(1, 2), (3 * IDLE, 1)])
@once
async def test_a_wait_ends_beyond_the_bound_unless_it_was_parked(sim, rest, most):
    world = Mailers(sim, max_tasks=1)
    await world.start()
    await world.post(["sleeper"], 30, rest)
    await world.post(["first"], 20)
    await world.post("x", 1)
    await world.finish(60)
    assert world.most == most
    assert world.begun == ["first", "sleeper", "x"]
    assert list(world.sent) == ["first", "sleeper", "x"]  # it counts again


@once
async def test_a_busy_entity_holds_an_offer_only_for_a_while(sim):
    world = await full(sim, "xy", seconds=2)
    await world.ref("x").within(60).call(world.cls.block, 30)
    await world.finish(3)
    assert world.begun == ["first", "y", "x"]


@Promise("tasks-wait-on-full-host")
@once
async def test_a_crash_of_its_entity_keeps_a_task_in_the_queue(sim):
    world = await full(sim, "xy", seconds=5)
    with pytest.raises(CallError):
        await world.call("x", "crash")
    await world.finish(10)
    assert world.begun == ["first", "x", "y"]


@Promise("tasks-wait-on-full-host")
@pytest.mark.parametrize("end", ["stop", "crash"])
@once
async def test_the_end_of_a_host_costs_a_queued_task_nothing(sim, end):
    world = await full(sim, "zyx")
    began = sim.now
    await getattr(sim, end)("a")
    assert sim.now - began < 1
    assert world.rows("attempt, unfinished")[1:] == [(0, 0)] * 3
    await sim.restart("a")
    await world.finish(40)
    assert [world.ends[key] for key in "zyx"] == [("done", 1)] * 3
    assert world.most == 1


@pytest.mark.parametrize("pause", [0, 2 * IDLE])
@once
async def test_queued_tasks_follow_their_keys(sim, pause):
    world = await full(sim, range(20), seconds=60)
    await trio.sleep(pause)
    await world.start("b")
    await trio.sleep(30)
    owner = sim.nodes["a"].owner
    home = owner("first", kind="mail").id
    moved = {key for key in map(str, range(20)) if owner(key, kind="mail").id != home}
    assert moved
    assert moved <= set(world.sent)
    assert world.room(home).queued["mail"] == 20 - len(world.sent)
    await world.finish(90)
    assert set(world.sent.values()) == {1}
    assert world.most == 1


@once
async def test_a_skip_lets_the_queue_run(sim):
    world = Mailers(sim, max_tasks=1)
    await world.start()
    await world.post("abcde", 3 * IDLE, 3600)
    began = sim.wall()
    await sim.skip(86_400)
    assert len(world.sent) == 5
    assert (sim.wall() - began, world.most) == (pytest.approx(86_400, abs=5), 1)


@Promise("tasks-wait-on-full-host")
@once
async def test_max_tasks_never_gives_way(sim, caplog):
    world = await full(sim, "xy", seconds=200)
    for _ in range(3):
        await world.call("k", "begin", "a", 1)
        await world.call("k", "cancel", "a")
    await trio.sleep(190)
    assert (world.begun, len(world.room()._heap)) == (["first"], 2)
    lines = [line.fields for line in events(caplog, "tasks_queued")]
    expected = {"queued": 2, "working": 1, "begun": 0, "bound": "max_tasks"}
    assert lines == [expected | {"remedy": "add hosts, or raise max_tasks"}] * 3
    await world.finish(20)


@Promise("tasks-wait-on-full-host")
@once
async def test_tasks_leave_room_for_calls_until_their_queue_stands_still(sim, caplog):
    world = Mailers(sim, max_entities=20)
    await world.start()
    await world.post(range(30), 10)
    assert await world.call("other", "look") == 0
    await world.finish(30)
    assert world.most == 18
    await world.post(range(19), 100)
    await trio.sleep(room.REVIEW - 5)
    assert world.most == 18
    await trio.sleep(10)
    assert world.most == 19
    assert events(caplog, "tasks_queued")[0].fields["bound"] == "max_entities"


@once
async def test_the_tasks_of_one_entity_count_once_for_max_entities(sim):
    world = Mailers(sim, max_entities=1)
    await world.start()
    for key in "abc":
        await world.call("k", "begin", key, 1)
    await world.finish(2)
    assert world.most == 3


@pytest.mark.parametrize(("deaths", "most"), [(1, 24), (2, 8), (3, 2)])
@once
async def test_fewer_tasks_work_after_several_deaths(sim, monkeypatch, deaths, most):
    monkeypatch.setattr(room, "AFTER_DEATHS", 8)
    monkeypatch.setattr(room, "LEAST_AFTER_DEATHS", 1)
    world = Mailers(sim)
    await world.start()
    await world.post(range(24), 10)
    await sim.crash("a")
    sim.store(STORE).execute(f"update ck_task set unfinished = {deaths}")
    world.most = 0
    await sim.restart("a")
    with trio.fail_after(100):
        while not world.sent:
            await trio.sleep(1)
    assert world.most == most
    await world.finish(200)
    await trio.sleep(2 * room.REVIEW)
    await world.post(range(24), 10)
    assert world.most == 24


@once
async def test_a_task_on_standby_asks_for_a_place_after_the_takeover(sim):
    world = await full(sim, "x", seconds=2)
    sim.store(STORE).execute(
        "update ck_state set version = version + 1 where key = 'x'"
    )
    await world.post("y", 1)
    await world.finish(15)  # the offer finds x stale
    assert (world.begun, world.most) == (["first", "y", "x"], 1)
    assert world.ends["x"] == ("done", 1)


@once
async def test_a_queue_that_stands_still_never_takes_the_last_entities(sim, caplog):
    world = Mailers(sim, max_entities=50)
    await world.start()
    await world.post(range(55), 4 * room.REVIEW)
    for minute in range(3):
        await trio.sleep(room.REVIEW)
        assert await world.call(f"other{minute}", "look") == 0
    assert world.most == 49
    assert events(caplog, "tasks_queued")[-1].fields == {
        "queued": 6,
        "working": 49,
        "begun": 0,
        "bound": "max_entities",
        "remedy": "add hosts, give the steps a Limit, or raise max_entities",
    }
    await world.finish(6 * room.REVIEW)
