"""Timers, monitors, supervisors, plain entities and feeds."""

import itertools
from typing import Any

from clusterkit import call, cast, feed

from .harness import ACTORS, FLAT, case, done, entered, next_of, rows

WITHIN = {"on": ACTORS, "goals": FLAT}


def worker_class(bench):
    class Worker(bench.base.GenServer):
        @call
        def set_timers(self, count: int, seconds: float) -> None:
            for _ in range(count):
                self.send_after(seconds, "tick")

        @call
        def cancel_timers(self, count: int) -> None:
            for _ in range(count):
                self.send_after(600, "tick")()

        @call
        def watch(self, names: list[str], is_brief: bool) -> None:
            for monitor in [self.monitor(name) for name in names]:
                if is_brief:
                    self.demonitor(monitor)

        async def handle_info(self, message: object) -> None:
            bench.tick()

    return Worker


def boss_class(bench, size):
    worker = worker_class(bench)

    class Boss(bench.base.Supervisor):
        async def init(self) -> None:
            for number in range(size):
                await self.start_child(f"child{number}", worker)

    return Boss


@case("timer.fire", 50, 5000, unit="timers", **WITHIN)
async def timer_fire(bench, size):
    """Setting a timer, and handling its message."""
    ref = await bench.actor(cls := worker_class(bench))
    await bench.time(bench.ticks, size, ref.call, cls.set_timers, size, 0.001, per=size)


@case("timer.cancel", 100, 10_000, unit="other timers", **WITHIN)
async def timer_cancel(bench, size):
    """Setting a timer, and cancelling it."""
    ref = await bench.actor(cls := worker_class(bench))
    await ref.call(cls.set_timers, size, 600)
    await bench.time(ref.call, cls.cancel_timers, 200, per=200)


@case("timer.repeat", 50, 5000, unit="timers", **WITHIN)
async def timer_repeat(bench, size):
    """One tick of `run_every`."""

    class Ticker(bench.base.GenServer):
        left = 0

        async def init(self) -> None:
            for _ in range(size):
                self.run_every(0.001, self.tick)

        def tick(self) -> None:
            if self.left:
                self.left -= 1
                bench.tick()

        @call
        def count(self, ticks: int) -> None:
            self.left = ticks

    ref = await bench.actor(Ticker)
    await bench.time(bench.ticks, size, ref.call, Ticker.count, size, per=size)


@case("monitor.down", 20, 1000, unit="actors", goals=FLAT)
async def monitor_down(bench, size):
    """Stopping one of the actors that another monitors, and handling its `Down`."""
    ref = await bench.actor(cls := worker_class(bench))
    names = [f"watched{number}" for number in range(size)]

    async def start():
        for name in names:
            await done(bench.node.start(name, cls))
        await done(ref.call(cls.watch, names, is_brief=False))

    async def stop():
        for name in names:
            await done(bench.node.stop(name))

    await bench.time(bench.ticks, size, stop, per=size, before=start, rounds=2)


@case("monitor.remote", 20, 1000, unit="monitors", peers=1, **WITHIN)
async def monitor_remote(bench, size):
    """Setting and removing a monitor of an actor in another process."""
    ref, names = await bench.actor(cls := worker_class(bench)), ["peer@peer0"] * size
    await bench.time(lambda: ref.call(cls.watch, names, is_brief=True), per=size)


async def start_and_stop(node, cls):
    await done(node.start("brief", cls))
    await done(node.stop("brief"))


@case("actor.start_stop", 20, 1000, unit="other actors", goals=FLAT)
async def actor(bench, size):
    """Starting an actor, and stopping it."""
    await bench.actor(boss_class(bench, size))
    await bench.time(start_and_stop, bench.node, worker_class(bench))


@case("supervisor", 20, 2000, unit="children", **WITHIN)
async def supervisor(bench, size):
    """One child of a supervisor that starts and stops."""
    node, boss = await bench.start(), boss_class(bench, size)
    await bench.time(start_and_stop, node, boss, per=size, rounds=2)


async def running_carts(bench, count):
    """Start a host with so many running plain entities; return their class."""

    class Cart(bench.base.Entity, kind="cart"):
        changes, lines = 0, ()

        def dump(self) -> Any:
            return [self.changes, self.lines] if self.changes else None

        def load(self, value: Any) -> None:
            self.changes, self.lines = value

        @cast
        def greet(self) -> None:
            bench.tick()

        @call
        def fill(self, count: int) -> None:
            self.lines = rows(count)

        @call
        async def change(self) -> None:
            self.changes += 1
            await self.save()

    async def greet():
        for key in range(count):
            await done(node.entity(Cart, key).cast(Cart.greet))

    node = await bench.start(Cart)
    await bench.ticks(count, greet)
    return Cart


@case("entity.start", 10, 1000, unit="other entities")
async def entity_start(bench, size):
    """The first call to a plain entity, on a node with a store."""
    cart, keys = await running_carts(bench, size), itertools.count(size)
    await bench.time(lambda: bench.node.entity(cart, next(keys)).call(cart.fill, 0))


@case("entity.save", 10, 1000, unit="rows of 100 B", floor="sqlite.write")
async def entity_save(bench, size):
    """A call that changes one number in a plain entity, and saves it."""
    cart = await running_carts(bench, 1)
    ref = bench.node.entity(cart, 0)
    await done(ref.call(cart.fill, size))
    await bench.time(ref.call, cart.change)


@case("entity.state", 10, 1000, unit="rows of 100 B", floor="json.both")
async def entity_state(bench, size):
    """A call that changes one number in the state of a `StatefulEntity`."""

    class Room(bench.base.StatefulEntity[list[dict[str, Any]]], kind="room"):
        def initial(self):
            return rows(size)

        @call
        def change(self) -> None:
            self.state[0]["count"] += 1

    ref = await bench.entity(Room)
    await bench.time(ref.call, Room.change)


@case("entity.shutdown", 50, 2000, unit="entities", on=ACTORS)
async def entity_shutdown(bench, size):
    """One plain entity in the shutdown of its host."""
    await running_carts(bench, size)
    await bench.time(bench.node.shutdown, per=size, rounds=1)


async def watched_room(bench, watchers):
    """Return a function that subscribes, and one that delivers events to all watchers."""

    class Room(bench.base.Entity, kind="room"):
        @feed
        def lines(self) -> int:
            return 0

        @call
        def say(self, count: int) -> None:
            for number in range(count):
                self.lines.publish(number)

    async def deliver(count):
        await done(room.call(Room.say, count))
        for updates in subscriptions * count:
            await next_of(updates)

    room = await bench.entity(Room)
    blocks = [room.subscribe(Room.lines) for _ in range(watchers)]
    subscriptions = [await bench.keep(block) for block in blocks]
    for updates in subscriptions:
        await next_of(updates)  # the snapshot
    return lambda: room.subscribe(Room.lines), deliver


@case("feed.watchers", 1, 100, unit="watchers", floor="asyncio.queue", goals=FLAT)
async def feed_watchers(bench, size):
    """One delivery of an event that a call has published."""
    _, deliver = await watched_room(bench, size)
    await bench.time(deliver, 1, per=size)


@case("feed.burst", 2, 200, unit="events", floor="asyncio.queue", goals=FLAT)
async def feed_burst(bench, size):
    """One of the events of a call, for one watcher."""
    _, deliver = await watched_room(bench, 1)
    await bench.time(deliver, size, per=size)


@case("feed.subscribe", 5, 500, unit="other watchers", goals=FLAT)
async def feed_subscribe(bench, size):
    """Subscribing, reading the snapshot, and leaving."""
    subscribe, _ = await watched_room(bench, size)

    async def look():
        async with entered(subscribe()) as updates:
            await next_of(updates)

    await bench.time(look)
