"""Written histories of one move. Each asserts what it expects, so `rules` can play it, too."""

from __future__ import annotations

from contextlib import asynccontextmanager
from functools import partial
from itertools import count, islice
from typing import ClassVar

import trio

from clusterkit import Config, Entity, call, cast, create_client, task
from clusterkit.testing import simulate
from tests.waiting import eventually


class Door(Entity, kind="door"):
    """Notes its messages in `handled`, which all hosts share."""

    handled: ClassVar[list]
    value = b""

    def dump(self):
        return self.value

    def load(self, value):
        self.value = value

    @cast
    async def put(self, item, seconds=0, _ballast=b""):
        self.handled.append(item)
        if seconds:
            await trio.sleep(seconds)

    @cast
    async def pause(self, seconds):
        await trio.sleep(seconds)

    @call
    def add(self, item):
        self.handled.append(item)

    @call
    def keep(self, value):
        self.value = value

    @call
    def where(self):
        return self.node.name

    @call(concurrent=True)
    async def await_item(self, item):
        await eventually(lambda: item in self.handled)

    @cast(concurrent=2)
    async def render(self):
        await trio.sleep(2)


class Working(Door, kind="door"):
    async def init(self):
        await self.job.start()

    @task(grace=30)
    async def job(self, run):
        await trio.sleep_forever()


class Stage:
    """The hosts `a` and `b`, and the member `web`. The entity `door` runs on `a`."""

    def __init__(self, sim, nursery):
        self.sim, self.spawn, self.handled = sim, nursery.start_soon, []

    async def start(
        self, base=Door, *, mailbox=1000, store=None, of_hosts=(), **of_web
    ):
        body = {"handled": self.handled, "mailbox": mailbox}
        self.cls = type("Door", (base,), body, kind="door")
        self.web = await self.sim.start("web", **of_web)
        options = {"entities": [self.cls], "store": store, "disk": True}
        options.update(of_hosts)
        for name in "ab":
            await self.sim.start(name, seeds=[self.web.address], **options)
        await trio.sleep(2)
        keys = (f"k{n}" for n in count())
        self.keys = [*islice((k for k in keys if self.owner(k) == "a"), 2)]
        self.door = self.web.entity(self.cls, self.keys[0])
        await self.door.call(Door.where)
        return self.door

    def owner(self, key, node=None):
        return (node or self.web).owner(key, kind="door").id

    async def move(self, how="offline", seen_by=None):
        """Begin the move, and wait until a sender has heard of it."""
        if how == "stop":
            self.spawn(self.sim.stop, "a")
        elif how == "weight":  # `a` stays a host
            await self.sim.nodes["b"].gossip.update(self.sim.nodes["a"].info, 1)
        else:
            self.sim.nodes["a"].set_online(False)
        await eventually(lambda: self.owner(self.keys[0], seen_by) == "b")

    @asynccontextmanager
    async def client(self, at="web"):
        options = {"cookie": "simulated", "platform": self.sim.platform("client")}
        nodes = [self.sim.nodes[at].address]
        async with create_client("client", nodes=nodes, **options) as client:
            yield client, client.entity(self.cls, self.keys[0])

    async def seconds_of(self, awaitable):
        began = self.sim.now
        await awaitable
        return self.sim.now - began

    async def expect(self, number):
        await eventually(lambda: len(self.handled) >= number)
        assert self.handled == [*range(number)]


def play(scene, *args):
    async def main(sim):
        async with trio.open_nursery() as nursery:
            await scene(Stage(sim, nursery), *args)
            nursery.cancel_scope.cancel()

    simulate(main)


# Order.


async def backlog(stage, how="stop", store=None, size=1200):
    """The move outlasts the sender's wait. A large backlog needs several batches."""
    door = await stage.start(mailbox=100, store=store)
    for other in "web", "b":  # so all casts leave before a Choke arrives
        stage.sim.delay(other, "a", 0.01)
    for n in range(size):
        await door.cast(Door.put, n, 0 if n else 2)
    await trio.sleep(0.1)
    await stage.move(how)
    for n in range(size, size + 30):
        await door.cast(Door.put, n)
        await trio.sleep(0.1)
    await stage.expect(size + 30)


async def two_backlogs(stage, stall):
    """The casts of one key wait in the old host for the answer to another key's batch."""
    first = await stage.start(store="db")
    second = stage.web.entity(stage.cls, stage.keys[1])
    stage.sim.delay("a", "b", 0.1)
    await first.cast(Door.pause, stall - 0.02)
    await first.cast(Door.pause, 0)
    await second.cast(Door.put, 0, stall)
    await second.cast(Door.put, 1)
    await trio.sleep(0.2)
    await stage.move()
    await second.cast(Door.put, 2)
    await stage.expect(3)


async def choked(stage, pause=0.0):
    """The old host has stopped the sender, so casts wait in its outbox, and one for room."""
    door = await stage.start(mailbox=10, config=Config(window_records=16))
    await door.cast(Door.put, 0, 2)

    async def send(numbers):
        for n in numbers:
            await door.cast(Door.put, n)

    await send(range(1, 100))
    await trio.sleep(0.05)
    if not pause:
        stage.spawn(send, range(100, 110))
    await stage.move()
    if pause:
        await trio.sleep(pause)
        await send(range(100, 110))
    await stage.expect(110)


async def large_things(stage, value=0, ballast=0):
    """A large value or cast leaves no room for other casts in a usual batch."""
    door = await stage.start()
    stage.sim.delay("a", "b", 0.01)
    await door.call(Door.keep, bytes(value))
    await door.cast(Door.put, 0, 1)
    await door.cast(Door.put, 1)
    await door.cast(Door.put, 2, 0, bytes(ballast))
    await trio.sleep(0.1)
    await stage.move()
    await door.cast(Door.put, 3)
    await stage.expect(4)


async def on_the_wire(stage, then="cast", sender="client"):
    """The first casts have not reached the old host when the sender hears of the move."""
    await stage.start()
    async with stage.client(at="b") as (client, _):
        node = client if sender == "client" else stage.web
        door = node.entity(stage.cls, stage.keys[0])
        await door.call(Door.where)
        stage.sim.delay(sender, "a", 0.1)
        numbers = count()
        stage.sim.nodes["a"].set_online(False)
        while stage.owner(stage.keys[0], node) == "a":
            await door.cast(Door.put, next(numbers))
            await trio.sleep(0.001)
        if then == "call":
            await door.call(Door.add, next(numbers))
        for n in islice(numbers, 100):
            if then == "cast_nowait":
                door.cast_nowait(Door.put, n)
            else:
                await door.cast(Door.put, n)
    await stage.expect(next(numbers))


async def full_on_new_host(stage):
    """A cast reaches the old host after the entity has started, and filled its mailbox."""
    door = await stage.start(mailbox=5)
    b = stage.sim.nodes["b"]
    stage.sim.delay("web", "a", 0.3)
    await door.cast(Door.put, 0)
    await stage.move("weight")
    await b.call(door.name, "where")
    for seconds in 1.5, *[0] * 5:
        await b.cast(door.name, "pause", seconds)
        await trio.sleep(0.001)
    await door.cast(Door.put, 1)
    await stage.expect(2)


async def passed_back(stage):
    """The entity stays for its task, so the new owner forwards the later cast to it."""
    door = await stage.start(Working)
    for n, seconds in enumerate([0.3, 1, 0]):
        await door.cast(Door.put, n, seconds)
    await trio.sleep(0.1)
    await stage.move()
    await trio.sleep(0.6)
    await door.cast(Door.put, 3)
    await stage.expect(4)


# What the order may cost.


async def _silence_old_host(stage, **of_web):
    """Let `web` hear of the move, but get no answer from `a`."""
    door = await stage.start(**of_web)
    await door.cast(Door.put, 0)
    await trio.sleep(0.1)
    stage.sim.delay("web", "a", 60)
    await stage.move()
    return door


async def silent_old_host(stage, timeout=5.0):
    """A call waits for half a second at most, and for half of its timeout."""
    door = await _silence_old_host(stage)
    seconds = await stage.seconds_of(door.within(timeout).call(Door.where))
    assert seconds < min(0.5, timeout / 2) + 0.05


async def fast_sender(stage):
    """The sender gets ahead by 64 casts, and then waits."""
    door = await _silence_old_host(stage)
    sent = 0
    with trio.move_on_after(0.2):
        while sent < 1000:
            await door.cast(Door.put, sent := sent + 1)
    assert sent == 64 + 1
    await stage.expect(sent)


async def sender_that_cannot_wait(stage):
    """The held casts leave before they would fill the outbox."""
    door = await _silence_old_host(stage, config=Config(outbox_messages=200))
    for n in range(1, 151):
        door.cast_nowait(Door.put, n)
    await trio.sleep(0.2)
    assert stage.handled == [*range(151)]


async def stays_for_task(stage):
    """The entity answers at once, although casts of the caller wait there."""
    door = await stage.start(Working)
    for _ in range(10):
        await door.cast(Door.render)
    await trio.sleep(0.1)
    await stage.move()
    assert await stage.seconds_of(door.call(Door.where)) < 0.2


async def stays_for_callback(stage):
    """The call for which the move waits gets through."""
    door = await stage.start()
    await door.cast(Door.put, 0)
    stage.spawn(partial(door.call, Door.await_item, "go"))
    await trio.sleep(0.1)
    await stage.move("stop")
    assert await stage.seconds_of(door.call(Door.add, "go")) < 0.2
