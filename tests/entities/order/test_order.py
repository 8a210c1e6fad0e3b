"""One sender's casts keep their order through a move, and that harms no other program."""

import asyncio  # noqa: TID251
from functools import partial

import pytest
import trio

from clusterkit import Middleware, aio, call, cast
from clusterkit.runtime.send.cast_order import CastOrder
from tests.entities.order import scenes
from tests.entities.order.scenes import Door, play
from tests.fronts.aio.running import HERE, on_asyncio
from tests.promises import Promise
from tests.waiting import eventually


@Promise("order-survives-move")
@pytest.mark.parametrize("store", [None, "db"])
@pytest.mark.parametrize("how", ["stop", "weight"])
@pytest.mark.parametrize("size", [5, 1200])
def test_later_casts_stay_behind_a_backlog(how, store, size):
    play(scenes.backlog, how, store, size)


@Promise("order-survives-move")
@pytest.mark.parametrize("stall", [1.5, 1.6, 1.7])
def test_later_casts_stay_behind_a_backlog_whose_batch_has_to_wait(stall):
    play(scenes.two_backlogs, stall)


@Promise("order-survives-move")
@pytest.mark.parametrize("pause", [0, 0.1, 1])
def test_later_casts_stay_behind_those_in_the_outbox(pause):
    play(scenes.choked, pause)


@Promise("order-survives-move")
@pytest.mark.parametrize(("value", "ballast"), [(2**21, 0), (0, 2**21)])
def test_later_casts_stay_behind_large_things(value, ballast):
    play(scenes.large_things, value, ballast)


@Promise("order-survives-move")
@pytest.mark.parametrize("sender", ["client", "web"])
@pytest.mark.parametrize("then", ["cast", "cast_nowait", "call"])
def test_later_messages_stay_behind_casts_on_the_wire(then, sender):
    play(scenes.on_the_wire, then, sender)


@Promise("order-survives-move")
def test_a_full_mailbox_takes_the_casts_that_were_on_the_wire():
    play(scenes.full_on_new_host)


@Promise("order-survives-move")
def test_casts_keep_their_order_while_an_entity_stays_for_its_task():
    play(scenes.passed_back)


@Promise("order-survives-move")
@pytest.mark.parametrize("sender", ["client", "web"])
def test_a_sender_that_ends_sends_the_casts_that_it_holds(sender):
    async def scene(stage):
        door = await stage.start(disk=True)
        async with stage.client() as (node, own):
            if sender == "client":
                door = own
            await door.call(Door.where)
            stage.sim.delay(sender, "a", 0.05)  # so the link to `b` would close first
            await door.cast(Door.put, 0, 7)
            await door.cast(Door.put, 1)
            await trio.sleep(0.1)
            await stage.move(seen_by=node if sender == "client" else None)
            await door.cast(Door.put, 2)
            began = stage.sim.now
        if sender == "web":
            await stage.sim.stop("web")
        assert stage.sim.now - began < 1
        await stage.expect(3)

    play(scene)


@pytest.mark.parametrize("timeout", [0.3, 5])
def test_a_silent_old_host_fails_no_call(timeout):
    play(scenes.silent_old_host, timeout)


@pytest.mark.parametrize(
    "scene",
    [
        scenes.fast_sender,
        scenes.sender_that_cannot_wait,
        scenes.stays_for_task,
        scenes.stays_for_callback,
    ],
)
def test_a_blocked_key_delays_its_senders_no_more_than_it_must(scene):
    play(scene)


def test_a_slow_move_delays_neither_a_cast_nor_another_key():
    async def scene(stage):
        door = await stage.start()
        other = stage.web.entity(stage.cls, stage.keys[1])
        await other.cast(Door.render)
        await trio.sleep(3)
        await door.cast(Door.put, 0, 6)
        await door.cast(Door.put, 1)
        await stage.move("stop")
        assert await stage.seconds_of(door.cast(Door.put, 2)) < 0.01
        assert await stage.seconds_of(other.call(Door.where)) < 0.2
        await trio.sleep(0.5)
        await stage.sim.crash("web")  # it holds the cast no longer
        await stage.expect(3)

    play(scene)


def test_a_full_mailbox_slows_its_sender_down_through_a_long_move():
    async def scene(stage):
        door = await stage.start(mailbox=100)
        await door.cast(Door.put, 0, 3)
        await door.cast(Door.put, 1)
        await stage.move()
        sent = 2
        with trio.move_on_after(2.5):
            while True:
                await door.cast(Door.put, sent)
                sent += 1
                await trio.sleep(0.001)
        assert sent < 200
        await stage.expect(sent)

    play(scene)


@pytest.mark.parametrize("how", ["kill", "power", "freeze"])
def test_a_failed_host_delays_no_call_to_the_next_one(how):
    async def scene(stage):
        door = await stage.start()
        await door.cast(Door.put, 0)
        await trio.sleep(1)
        if how == "freeze":
            stage.sim.pause("a")
        else:
            await stage.sim.crash("a", silent=how == "power")
        await eventually(lambda: stage.owner(stage.keys[0]) == "b")
        assert await stage.seconds_of(door.call(Door.where)) < 0.3

    play(scene)


@pytest.mark.parametrize("has_cast", [False, True])
def test_only_a_sender_of_casts_asks_and_only_when_it_sends(has_cast, monkeypatch):
    asked, ask = [], CastOrder._ask
    monkeypatch.setattr(CastOrder, "_ask", lambda *a: (asked.append(a[1]), ask(*a)))

    async def scene(stage):
        door = await stage.start()
        for key in stage.keys if has_cast else ():
            await stage.web.cast(f"door/{key}", "put", 0)
        await stage.move()
        await door.call(Door.where)
        await trio.sleep(1)
        assert {*asked} == ({door.name} if has_cast else set())

    play(scene)


def test_entities_that_cast_to_each_other_and_to_themselves_do_not_hold_up_a_move():
    class Chatty(Door, kind="door"):
        @call
        async def relay(self, keys):
            for key in [*keys, self.key] * 70:
                await self.node.cast(f"door/{key}", "put", 0)
            if keys:
                await self.node.call(f"door/{keys[0]}", "relay", keys[1:])

        @cast
        async def fan_out(self):
            await trio.sleep(0.2)
            for _ in range(2000):
                await self.ref.cast(Door.put, 0)

    async def scene(stage):
        door = await stage.start(Chatty, mailbox=3000)
        await door.cast(Chatty.fan_out)
        await stage.move("stop")
        assert await stage.seconds_of(door.call(Chatty.relay, ["x", "y"])) < 2
        await eventually(lambda: len(stage.handled) == 2000 + 6 * 70)

    play(scene)


@pytest.mark.parametrize("names", [None, "door/k", [7, [], "", "door/k", "other/k"]])
def test_a_host_answers_a_senseless_question_with_no_entity(names):
    async def scene(stage):
        await stage.start()
        runtime = stage.web._runtime
        assert await runtime.call("a", "_entities", "casts", (names,), {}, 1) == []

    play(scene)


async def silent_move(stage):
    """Return the entity, whose key stays blocked at `web` for the whole window."""
    door = await stage.start()
    await door.cast(Door.pause, 0)
    stage.sim.delay("web", "a", 0.4)
    await stage.move()
    return door


@Promise("order-survives-move")
@pytest.mark.parametrize("verb", ["cast", "call"])
def test_the_messages_of_many_tasks_leave_a_block_in_order(verb):
    async def scene(stage):
        door = await silent_move(stage)
        for n in range(150):
            stage.spawn(
                getattr(door, verb), Door.put if verb == "cast" else Door.add, n
            )
            await trio.sleep(0.001)
        await stage.expect(150)
        assert not stage.web._runtime.router.order.held

    play(scene)


@Promise("order-survives-move")
@pytest.mark.parametrize("away", [0.1, 0.8])
def test_casts_keep_their_order_if_the_key_comes_back_before_it_has_left(away):
    async def scene(stage):
        door = await stage.start()
        for n in range(10):
            if n == 5:
                await stage.move()
            await door.cast(Door.put, n, 0.1 if n else 2)
            await trio.sleep(0.02)
        await trio.sleep(away)
        stage.sim.nodes["a"].set_online(True)
        await stage.expect(10)

    play(scene)


def test_held_casts_of_the_new_host_keep_their_metadata():
    class Tag(Middleware):
        def outgoing(self, message):
            message.metadata["request"] = "7"

    async def scene(stage):
        await stage.start(of_hosts={"middleware": [Tag()]})
        door = (b := stage.sim.nodes["b"]).entity(stage.cls, stage.keys[0])
        await door.cast(Door.put, 0)
        await stage.move(seen_by=b)
        for n in range(1, 5):
            await door.cast(Door.put, n)
        await stage.expect(5)

    play(scene)


def test_a_moved_entity_casts_to_itself_before_its_callers_next_call():
    class Deferring(Door, kind="door"):
        @call
        async def defer(self, item):
            await self.ref.cast(Door.put, item)

    async def scene(stage):
        door = await stage.start(Deferring)
        await stage.sim.nodes["b"].entity(stage.cls, stage.keys[0]).cast(Door.put, 0)
        stage.sim.delay("b", "a", 0.02)
        await stage.move()
        await door.call(Deferring.defer, 1)
        await door.call(Door.add, 2)
        await stage.expect(3)

    play(scene)


@Promise("order-survives-move")
@pytest.mark.parametrize("run_in", ["loop", "thread"])
@on_asyncio
async def test_gathered_messages_of_asyncio_leave_a_block_in_order(run_in, monkeypatch):
    class Counter(aio.Entity, kind="counter"):
        @cast
        def put(self, n):
            handled.append(n)

        @call
        def add(self, n):
            handled.append(n)

    monkeypatch.setattr(CastOrder, "_with_casts_for", keeps_all)
    handled, host = [], partial(aio.create_cluster, entities=[Counter], **HERE)
    async with (
        host("a") as a,
        host("b", seeds=[a.address]),
        aio.create_client(
            "web", nodes=[a.address], cookie=HERE["cookie"], run_in=run_in
        ) as client,
    ):

        async def owners():
            keys = map(str, range(40))
            return {key: (await client.owner(key, kind="counter")).id for key in keys}

        while len({*(before := await owners()).values()}) < 2:
            await asyncio.sleep(0.01)
        moving = [client.entity(Counter, k) for k, at in before.items() if at == "a"]
        staying = next(key for key, at in before.items() if at == "b")
        await client.entity(Counter, staying).call(Counter.add, -3)  # this connects
        await moving[0].cast(Counter.put, -2)
        await moving[0].call(Counter.add, -1)
        await a.set_online(False)
        while "a" in (await owners()).values():
            await asyncio.sleep(0.01)
        casts = (moving[0].cast(Counter.put, n) for n in range(200))
        calls = (moving[0].call(Counter.add, n) for n in range(200, 210))
        await asyncio.gather(*casts, *calls)
    assert handled == [*range(-3, 210)]


async def keeps_all(_order, _host, names):
    await trio.sleep(0.01)
    return {*names}
