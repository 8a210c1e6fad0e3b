"""An entity with durable tasks of several shapes, and what they have done."""

import asyncio
from collections import Counter

import trio

import clusterkit
from clusterkit import Config, Rejected, TaskRun, aio, call, saga, task

STORE = "app.db"
IDLE = 4


class Mailers:
    """The class `cls`, and the hosts that run it.

    Attributes:
        begun: The label of each try of a step, in order.
        sent: How often each has come to its end.
        most: The most tries that a host has run at once.
        ends: The outcome and the attempt of each task, as its hook has seen them.
        starts: How often each key has started.
    """

    def __init__(self, sim, loop="trio", **config):
        self.sim, self.config = sim, Config(**config)
        self.begun, self.sent, self.most = [], Counter(), 0
        self.ends, self.starts = {}, Counter()
        self.sleep = trio.sleep if loop == "trio" else asyncio.sleep
        self._working, world = Counter(), self

        class Mail(
            (clusterkit if loop == "trio" else aio).DurableEntity[int], kind="mail"
        ):
            idle = IDLE

            async def init(self):
                world.starts[self.key] += 1
                if self.key.startswith("eager") and not self.state:
                    self.state = 1
                    await self.plain.start(self.key, 10)

            async def deliver(self, label: str, seconds: float) -> None:
                await world.deliver(self.node, label, seconds)

            @saga(public=True, grace=0)
            async def send(self, run: TaskRun, seconds: float, rest: float = 0) -> str:
                if rest:
                    await run.sleep("rest", rest)
                await run.step("deliver", self.deliver, self.key, seconds)
                return self.key

            @saga(public=True, grace=0)
            async def batch(self, run: TaskRun, count: int, seconds: float) -> int:
                for key in (f"{self.key}.{n}" for n in range(count)):
                    await run.child(
                        key, self.node.entity(Mail, key), Mail.send, seconds
                    )
                return count

            @task(durable=True, grace=0)
            async def plain(self, run: TaskRun, label: str, seconds: float) -> None:
                await self.deliver(label, seconds)

            @send.ended
            def was_sent(self, run):
                world.ends[self.key] = run.outcome, run.attempt

            @plain.ended
            def has_ended(self, run):
                world.ends[self.key + run.key] = run.outcome, run.attempt

            @call
            async def begin(self, key, seconds, *, rejects=False):
                await self.plain[key].start(self.key + key, seconds)
                if rejects:
                    raise Rejected

            @call
            async def cancel(self, key=None, *, rejects=False):
                await (self.send if key is None else self.plain[key]).cancel()
                if rejects:
                    raise Rejected

            @call
            def remove(self):
                self.delete()

            @call
            async def block(self, seconds):
                await world.sleep(seconds)

            @call
            def crash(self):
                raise ValueError

            @call(read_only=True)
            def look(self):
                return self.state

        self.cls = Mail

    async def deliver(self, node, label, seconds):
        self.begun.append(label)
        self._working[node] += 1
        self.most = max(self.most, self._working[node])
        try:
            await self.sleep(seconds)
        finally:
            self._working[node] -= 1
        self.sent[label] += 1

    async def start(self, name="a", **options):
        seeds = [node.address for node in self.sim.nodes.values()]
        options |= {"entities": [self.cls], "store": STORE, "config": self.config}
        return await self.sim.start(name, seeds=seeds, **options)

    def ref(self, key):
        return next(iter(self.sim.nodes.values())).entity(self.cls, str(key))

    async def call(self, key, event, *args, **kwargs):
        return await self.ref(key).call(getattr(self.cls, event), *args, **kwargs)

    async def post(self, keys, *args):
        """Start `send` for each key, one after another."""
        for key in keys:
            await self.ref(key).post(self.cls.send, *args)
            await trio.sleep(0.05)

    def rows(self, columns="key"):
        query = f"select {columns} from ck_task order by id"
        return self.sim.store(STORE).execute(query)

    def room(self, host="a"):
        return self.sim.nodes[host]._optional.entities.durables.room

    async def finish(self, within):
        """Wait until no task is left, and check that no host has lost a place."""
        with trio.fail_after(within):
            while self.rows() or self.sim.store(STORE).execute("select 1 from ck_post"):
                await trio.sleep(0.25)
        await trio.sleep(0.5)
        for host in self.sim.nodes:
            assert repr(self.room(host)) == "<TaskRoom places=0 queued=0>"
