"""The entities that move, and the actors that send for the member without them."""

from __future__ import annotations

from math import inf

import trio

from clusterkit import (
    DurableEntity,
    Entity,
    Middleware,
    StatefulEntity,
    aio,
    call,
    cast,
    task,
)

TICK = 1.0


def door_class(schedule, history, stalls):
    """Return the class of the entities; `stalls` has the seconds of a key's next handler."""

    class Handlers:
        mailbox = schedule.mailbox
        idle = inf

        async def init(self):
            if schedule.has_timers:
                self.send_after(TICK, None)

        async def handle_info(self, _):
            history.ticked_at[self.key] = trio.current_time()
            self.send_after(TICK, None)

        async def note(self, sender, number):
            history.handled[sender, self.key].append(number)
            if seconds := stalls.pop(self.key, schedule.seconds):
                await trio.sleep(seconds)

    class Plain(Handlers, Entity, kind="door"):
        def dump(self):
            return 1

        def load(self, value):
            pass

        @cast
        async def put(self, sender, number):
            await self.note(sender, number)

        @call
        async def ask(self, sender, number):
            await self.note(sender, number)

    class Durable(Handlers, DurableEntity[int], kind="door"):
        @cast
        async def put(self, sender, number):
            self.state += 1
            await self.note(sender, number)

        @call
        async def ask(self, sender, number):
            await self.note(sender, number)

    class Stateful(Handlers, StatefulEntity[int], kind="door"):
        @cast
        async def put(self, sender, number):
            self.state += 1
            await self.note(sender, number)

        @call
        async def ask(self, sender, number):
            await self.note(sender, number)

    class WithTask(Plain, kind="door"):
        async def init(self):
            await super().init()
            await self.work.start()

        @task(grace=0.7)
        async def work(self, run):
            await trio.sleep_forever()

    class Concurrent(Plain, kind="door"):
        @call(concurrent=True)
        async def export(self):
            await trio.sleep(0.6)

    by_name = {
        "durable": Durable,
        "stateful": Stateful,
        "task": WithTask,
        "concurrent": Concurrent,
    }
    return by_name.get(schedule.entities, Plain)


class AsyncioRelay(aio.GenServer):
    @call
    async def relay(self, target, *args):
        await self.node.cast(target, "put", *args)


class DurableRelay(DurableEntity[int], kind="relay"):
    """Its casts wait for the commits of its earlier handlers. It has one host."""

    @call
    async def relay(self, target, *args):
        self.state += 1
        await self.node.cast(target, "put", *args)


class Idle(Middleware):
    """Keeps a node's messages from taking shortcuts."""

    def outgoing(self, message):
        yield
