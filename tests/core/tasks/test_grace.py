"""Moves and shutdowns wait for tasks, and the old host answers meanwhile."""

from __future__ import annotations

import logging
from contextlib import asynccontextmanager
from datetime import timedelta
from functools import partial
from itertools import count

import pytest
import trio

from clusterkit import Config, call, cast, feed, saga, task
from clusterkit.testing import simulated
from tests.core.clients.counters import client_of
from tests.entities import entity_world
from tests.entities.carts import counts, hosts as hosts_of, key_at
from tests.entities.entity_world import played
from tests.promises import Promise
from tests.sim.rings import form, until

from .writers import GRACE, Durable, Named, Plain, hosts

once = simulated(seeds=[0])
both = pytest.mark.parametrize("cls", [Plain, Durable])
FOR_EVER = 1000


def entity_at(node, host, cls=Plain):
    return node.ref(cls, "cart", key=key_at(node, host))


@asynccontextmanager
async def stopping(sim, host):
    """Shut a node down beside the block, and wait for that at its end."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sim.stop, host)
        await trio.sleep(0.5)
        yield


@Promise("restart-is-a-pause")
@Promise("task-gets-grace")
@both
@once
async def test_a_shutdown_waits_for_a_task_and_answers_meanwhile(sim, cls, caplog):
    caplog.set_level(logging.INFO)
    story, web, *_ = await hosts(sim, "ab", cls, config=Config(drain_timeout=1))
    async with client_of(sim, ["a"], "client") as client:
        writer, began = entity_at(web, "a", cls), sim.now
        from_client = entity_at(client, "a", cls)
        await writer.call(cls.begin, 3)
        async with stopping(sim, "a"):
            with trio.fail_after(0.2):
                assert await writer.call(cls.where) == "a"
                await from_client.call(cls.add, "meanwhile")
    assert 3 < sim.now - began < 4
    assert story == ["began on a", "done on a"]
    assert await writer.call(cls.get) == ["meanwhile", "done"]
    assert "waiting_for_tasks n=1 seconds=6" in caplog.text


@Promise("task-gets-grace")
@both
@once
async def test_a_new_host_waits_for_a_task_that_a_running_handler_starts(sim, cls):
    story, web, a, b = await hosts(sim, "ab", cls)
    writer = entity_at(web, "b", cls)
    b.set_online(False)
    await trio.sleep(0.2)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(writer.call, cls.begin, 1, after=0.5))
        await trio.sleep(0.1)
        b.set_online(True)
    assert await writer.call(cls.where) == "a"
    await until(lambda: not counts(a).active)
    assert story == ["began on a", "done on a"]
    assert await writer.call(cls.get) == ["done"]
    assert (counts(a).moved, counts(b).moved, counts(b).started) == (1, 0, 1)


@Promise("late-task-gets-grace")
@once
async def test_the_grace_of_a_later_task_counts_from_its_start(sim):
    story, web, a, _ = await hosts(sim, "ab", Plain)
    writer = entity_at(web, "a")
    await writer.call(Plain.begin, GRACE - 1)
    a.set_online(False)
    began = sim.now
    await trio.sleep(GRACE - 2)
    await writer.call(Plain.begin, FOR_EVER, "late")
    await trio.sleep(1)
    await sim.stop("a")  # which starts no second clock
    assert 0 <= sim.now - began - (GRACE - 2) - GRACE < 1
    assert story == ["began on a", "began on a", "done on a", "cut on a"]
    assert await writer.call(Plain.get) == ["done"]


@Promise("task-gets-grace")
@once
async def test_a_key_that_stays_after_all_has_its_whole_grace_again(sim):
    story, web, a, _ = await hosts(sim, "ab", Plain)
    writer = entity_at(web, "a")
    await writer.call(Plain.begin, GRACE + 2)
    for online, seconds in ((False, 3), (True, 0.5), (False, GRACE)):
        a.set_online(online)
        await trio.sleep(seconds)
    assert story == ["began on a", "done on a"]
    assert await writer.call(Plain.where) == "b"


@once
async def test_only_a_task_with_grace_holds_its_key(sim):
    story, web, *_ = await hosts(sim, "ab", Plain)
    await entity_at(web, "a").call(Plain.begin_briefly, FOR_EVER)
    with trio.fail_after(1):
        await sim.stop("a")
    assert story == ["began on a", "cut on a"]


@once
async def test_casts_and_streams_reach_a_held_key_and_casts_starve_no_call(sim):
    _, web, a, _ = await hosts(sim, "ab", Plain)
    writer, numbers = entity_at(web, "a"), count()
    await writer.call(Plain.begin, 2)
    sim.delay("a", "b", 0.03)
    a.set_online(False)
    await trio.sleep(0.3)

    async def keep_casting():
        for number in numbers:
            await writer.cast(Plain.put, number)
            await trio.sleep(0.02)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_casting)
        await trio.sleep(0.3)
        await writer.cast(Plain.put, "before the call")
        with trio.fail_after(0.3):
            lines = await writer.call(Plain.get)
        lines.remove("before the call")
        assert lines == [*range(max(len(lines), 10))]
        async with writer.stream(Plain.read) as chunks:
            assert [chunk async for chunk in chunks] == ["a"]
        await until(lambda: not counts(a).active)
        nursery.cancel_scope.cancel()
    lines = await writer.call(Plain.get)
    assert sorted(line for line in lines if type(line) is int) == [
        *range(next(numbers))
    ]


@once
async def test_posts_and_reminders_reach_a_held_key_of_a_host_that_ends(sim):
    story, web, *_ = await hosts(sim, "ab", Durable)
    writer = entity_at(web, "a", Durable)
    await writer.call(Durable.begin, 3)
    await writer.call(Durable.remind_in, 1)
    async with stopping(sim, "a"):
        await writer.post(Durable.add, "posted")
    assert await writer.call(Durable.get) == ["posted", "reminded", "done"]
    assert story == ["began on a", "done on a"]


@pytest.mark.parametrize("what", ["host", "entity"])
@once
async def test_a_crash_ends_the_hold(sim, what):
    _, web, a, _ = await hosts(sim, "ab", Plain)
    writer = entity_at(web, "a")
    await writer.call(Plain.begin, FOR_EVER)
    a.set_online(False)
    await trio.sleep(0.2)
    assert await writer.call(Plain.where) == "a"
    if what == "host":
        await sim.crash("a")
        await trio.sleep(0.1)
    else:
        with pytest.raises(Exception, match="broken"):
            await writer.call(Plain.crash)
    assert await writer.within(GRACE - 1).call(Plain.where) == "b"


class Hanging(Plain):
    @cast
    async def hang(self):
        await trio.sleep_forever()


@once
async def test_a_handler_that_hangs_gets_no_grace(sim):
    _, web, *_ = await hosts(sim, "ab", Hanging, config=Config(drain_timeout=1))
    await entity_at(web, "a", Hanging).cast(Hanging.hang)
    await trio.sleep(0.1)
    with trio.fail_after(1):
        await sim.stop("a")


class Lasting(Durable):
    @task(durable=True, grace=GRACE)
    async def write(self, run, seconds):
        await self._work(seconds)


class Stepping(Durable):
    @saga(grace=timedelta(seconds=GRACE))
    async def write(self, run, seconds):
        await run.step("work", self.work, seconds)

    async def work(self, seconds: float) -> None:
        await self._work(seconds)


@Promise("task-gets-grace")
@pytest.mark.parametrize("cls", [Named, Plain, Durable, Lasting, Stepping])
@pytest.mark.parametrize("way", ["alone", "with a successor", "leave"])
@once
async def test_a_task_gets_its_whole_grace_and_no_more(sim, way, cls):
    """The grace counts from the shutdown, and is longer than all of its other time."""
    story, names = [], "a" if way == "alone" else "ab"
    options = {"config": Config(drain_timeout=1), "store": "app.db"}
    if cls is Named:
        a, *_ = await form(sim, names, actors={"w": partial(cls, story)}, **options)
        writer = a.ref(cls, "w")
    else:
        web, a, *_ = await hosts_of(sim, names, partial(cls, story), **options)
        writer = entity_at(web, "a", cls)
    await writer.call(cls.begin, 2 + GRACE - 0.1, "fits")
    await writer.call(cls.begin, 2 + GRACE + 1, "too long")
    await trio.sleep(2)
    async with trio.open_nursery() as nursery:
        if way == "leave" and cls is not Named:
            nursery.start_soon(a.gossip.leave)
        else:
            nursery.start_soon(sim.stop, "a")
        await trio.sleep(GRACE - 0.01)
        assert story == ["began on a", "began on a", "done on a"]
    assert story[3] == "cut on a"


@once
async def test_a_kill_during_the_grace_uses_up_no_attempt(sim):
    a = await sim.start("a", entities={"cart": partial(Lasting, [])}, store="app.db")
    await a.ref(Lasting, "cart", key="k").call(Lasting.begin, FOR_EVER)
    with trio.move_on_after(1):
        await a.shutdown()
    await sim.crash("a")
    assert sim.store("app.db").execute("select unfinished from ck_task") == [(0,)]


@Promise("task-gets-grace")
@once
async def test_leave_waits_for_a_task(sim):
    story, web, a, _ = await hosts(sim, "ab", Plain)
    writer = entity_at(web, "a")
    await writer.call(Plain.begin, 4)
    await a.gossip.leave()
    assert story == ["began on a", "done on a"]
    assert await writer.call(Plain.get) == ["done"]


@Promise("task-gets-grace")
@once
async def test_the_only_host_answers_until_another_can_take_its_keys(sim):
    story, web, a = await hosts(sim, "a", Plain)
    writer, began = entity_at(web, "a"), sim.now
    await writer.call(Plain.begin, FOR_EVER)
    await writer.call(Plain.add, "kept")
    async with stopping(sim, "a"):
        await trio.sleep(2)
        assert a.is_ready
        assert await writer.call(Plain.where) == "a"
        entities = {"cart": partial(Plain, story)}
        await sim.start("b", entities=entities, seeds=[web.address])
        await until(lambda: not a.is_ready, 1)
        await trio.sleep(0.2)
        assert await writer.call(Plain.where) == "a"
    assert GRACE <= sim.now - began < GRACE + 1
    assert await writer.call(Plain.get) == ["kept"]


@Promise("task-gets-grace")
@pytest.mark.parametrize(
    ("names", "seconds", "end"), [("a", 2, "done"), ("ab", FOR_EVER, "cut")]
)
@once
async def test_a_shutdown_waits_for_the_task_of_a_named_actor(sim, names, seconds, end):
    story = []
    a, *_ = await form(sim, names, actors={"writer": partial(Named, story)})
    await a.call("writer", "begin", seconds)
    began = sim.now
    async with stopping(sim, "a"), client_of(sim, names, "client") as client:
        assert await client.ref(Named, "writer", at="a").call(Named.where) == "a"
    assert 0 <= sim.now - began - min(seconds, GRACE) < 1
    assert story == ["began on a", f"{end} on a"]


@once
async def test_a_host_whose_class_has_no_tasks_takes_a_key_at_once(sim):
    story, web, a, b = await hosts(sim, "ab", Plain)
    writer = entity_at(web, "a")
    await writer.call(Plain.add, "kept")
    await writer.call(Plain.begin, FOR_EVER)
    b._optional.entities.kinds["cart"].has_tasks = False  # so it asks with `take`
    with trio.fail_after(1):
        a.set_online(False)
        await trio.sleep(0.2)
        assert await writer.call(Plain.where) == "b"
        assert story == ["began on a", "cut on a"]
    assert await writer.call(Plain.get) == ["kept"]


class Watched(Plain):
    @feed
    def host(self) -> str:
        return self.node.name

    @call
    def tell(self):
        self.host.publish("news")


@once
async def test_old_and_new_watchers_follow_a_held_key(sim):
    _, web, *_ = await hosts(sim, "ab", Watched)
    writer = entity_at(web, "a", Watched)
    await writer.call(Watched.begin, 2)
    with trio.fail_after(4):
        async with (
            writer.subscribe(Watched.host) as old,
            stopping(sim, "a"),
            client_of(sim, ["b"], "client") as client,
            client.ref(Watched, "cart", key=writer.name[5:]).subscribe(
                Watched.host
            ) as new,
        ):
            await writer.call(Watched.tell)
            for updates in (old, new):
                assert [(await anext(updates)).value for _ in "123"] == [
                    "a",
                    "news",
                    "b",
                ]


class BusyBag(entity_world.Bag):
    @call
    async def add(self, item, seconds):
        await self.work[str(item)].start()
        return await super().add(item, seconds)

    @task(grace=2)
    async def work(self, run):
        await trio.sleep(self.world.rng.choice([0, 0.3, 1, 5]))


@pytest.mark.parametrize("store", [None, entity_world.STORE])
def test_held_keys_lose_nothing_and_double_nothing(sim_seed, store, monkeypatch):
    monkeypatch.setattr(entity_world, "Bag", BusyBag)
    world = played(sim_seed, entity_world.CALM, 6, store=store, casts=True, keys=20)
    assert (world.doubles, world.lost, world.merges, world.errors) == ([], {}, 0, {})
