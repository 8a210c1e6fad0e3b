"""Orders that refund through `ExactlyOnce` unless they are confirmed, under random faults.

python -m tests.durable.transactions.refund_world 0 200
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - SQLAlchemy runs on it
import sys
from collections import Counter
from dataclasses import dataclass
from functools import partial
from random import Random
from types import SimpleNamespace

import trio
from sqlalchemy import text
from sqlalchemy.ext.asyncio import async_sessionmaker

from clusterkit import aio, call, task
from clusterkit.errors import ConfigError
from clusterkit.sagas import repairs
from clusterkit.store.tasks.step_rows import parse_step
from clusterkit.testing import simulate
from tests.durable.world import CLIENTS, FAULTS, World, insist, play_seeds

WAYS = ("reminder", "post", "post-race", "step", "hook")
ORDERS = 16
KEEP = 86_400 * 365

SETTLE = "replace into ck_once values (:id, 0, 'null')"
_STEPS = "select key, id, data from ck_answer where id like 's%'"
_UNFINISHED = """select key from ck_task union select key from ck_post
union select key from ck_reminder"""


@dataclass(frozen=True)
class Schedule:
    """What a seed decides in advance; see also the schedule of the bank."""

    seed: int
    faults: tuple[str, ...]
    ways: tuple[str, ...] = WAYS
    failures: float = 0.2
    """The share of the handlers that fail after their SQL."""
    cancels: bool = True
    """Whether a confirmation also cancels the reminder."""
    keep: float = KEEP
    seconds: float = 15.0
    latency: float = 0.03
    call_timeout: float = 5.0
    store_timeout: float = 4.5
    is_harsh: bool = True

    @classmethod
    def draw(cls, seed):
        rng = Random(f"{seed}/refunds")
        faults = (*rng.sample(FAULTS, 3), "kill", "split")
        return cls(seed, faults, keep=rng.choice([KEEP, KEEP, 1]))


class Order(aio.DurableEntity[str], kind="order"):
    """Its key begins with the way in which it refunds."""

    def __init__(self, world):
        super().__init__()
        self.world = world

    @call
    async def place(self) -> None:
        self.state = "placed"
        if self.key.startswith("reminder"):
            await self.remind("expire", after=1)
        elif not self.key.startswith("post"):
            self.state = "refunding"
            await self.work.start()

    @call
    async def confirm(self) -> None:
        if self.state == "placed":
            self.state = "confirmed"
            if self.world.schedule.cancels:
                await self.cancel_reminder("expire")

    @call
    def status(self) -> str:
        return self.state

    @call
    async def expire(self) -> None:
        if self.state != "confirmed":
            await self.refund()
            self.state = "refunded"

    async def handle_reminder(self, reminder) -> None:
        await self.expire()

    async def refund(self) -> None:
        world = self.world
        world.ids[self.key] = self.message_id
        keep = KEEP if self.key.startswith("post") else world.schedule.keep
        once = aio.ExactlyOnce(world.sessions, keep=keep)  # its first use sweeps
        try:
            await once(self.message_id, self.insert)
        except ConfigError:
            world.refused.add(self.key)
            raise
        world.last_refund = self.node.name
        await asyncio.sleep(0.3)
        if self.key.startswith("post-race"):
            return  # a post that raises lets other messages pass
        if not world.is_over and world.rng.random() < world.schedule.failures:
            raise OSError("Broken")

    async def insert(self, db) -> None:
        await db.execute(text("insert into refund values (:key)"), {"key": self.key})

    @task(durable=True, attempts=100)
    async def work(self, run) -> None:
        if self.key.startswith("step"):
            await run.step("refund", self.refund)

    @work.ended
    async def worked(self, run) -> None:
        if self.key.startswith("hook"):
            await self.refund()
        self.state = "refunded" if run.outcome == "done" else run.outcome


class RefundWorld(World):
    """Plays one schedule."""

    tempo = 4.0

    def __init__(self, sim, schedule):
        super().__init__(sim, schedule)
        self.sessions = async_sessionmaker(self.store.engine())
        self.keys, self.ids, self.last_refund = [], {}, None
        self.refused = set()

    def options(self):
        return {"entities": [partial(Order, self)]}

    async def started(self, node):
        """Only clients place orders."""

    def some_entity(self):
        return "order", self.keys[-1] if self.keys else "none"

    async def operate(self, node, caller, rng):
        """A confirmation races with a reminder. It precedes a post, except in a race."""
        if len(self.keys) >= ORDERS:
            return
        way = rng.choice(self.schedule.ways)
        self.keys.append(key := f"{way}{len(self.keys)}")
        order = node.entity(Order, key)
        await insist(order.idempotent("place").call, Order.place)
        if way == "post-race":
            await aio.run(self.post, key)
        await trio.sleep(rng.uniform(0, 20 if way == "post" else 3))
        if rng.random() < 0.7:
            other = self.clients[rng.choice(CLIENTS)].entity(Order, key)
            await insist(other.call, Order.confirm)
        if way == "post":
            await aio.run(self.post, key)

    async def post(self, key):
        async with self.sessions.begin() as db:
            await aio.using(db).entity(Order, key).post(Order.expire)

    async def kill(self):
        """Kill a host between its SQL and the commit of that turn or step."""
        self.last_refund = None
        with trio.move_on_after(5):
            while self.last_refund not in self.free:
                await trio.sleep(0.1)
        if (host := self.last_refund) in self.free:
            self.free.remove(host)
            await self.sim.crash(host)
            await self.last(f"{host} is dead", 1)
            await self.start(host)

    async def split(self):
        await self.divide([self.victim(), CLIENTS[1]], seconds=(25,))

    async def refunds(self):
        async with self.sessions.begin() as db:
            await db.execute(text("create table if not exists refund (key text)"))
            return Counter(await db.scalars(text("select key from refund")))

    async def settle(self, key):
        """Do what the manual tells an operator to do for an id that may be forgotten."""
        row = {
            "id": self.ids[key]
            if key in await self.refunds()
            else f"run:{self.ids[key]}"
        }
        async with self.sessions.begin() as db:
            await db.execute(text(SETTLE), row)

    async def run(self):
        """Return the last state of each order."""
        await aio.run(self.refunds)
        async with self.running(), trio.open_nursery() as nursery:
            nursery.start_soon(self.repair)
            await self.play_faults()
            with trio.move_on_after(1200):
                while self.store.execute(_UNFINISHED):
                    await trio.sleep(1)
            nursery.cancel_scope.cancel()
            refs = {key: self.clients["c0"].entity(Order, key) for key in self.keys}
            with trio.CancelScope(shield=True):
                return {k: await insist(r.call, Order.status) for k, r in refs.items()}

    async def repair(self):
        """Be the operator, who reads the log and the list of held steps."""
        while self.schedule.keep < KEEP:
            await trio.sleep(5)
            held = [
                (key, int(id_[1:].partition("+")[0]))
                for key, id_, data in self.store.execute(_STEPS)
                if parse_step(data).is_held
            ]
            for key in sorted(self.refused):
                self.refused.remove(key)
                await aio.run(self.settle, key)
            for key, number in held if self.is_over else ():
                runtime = self.sim.nodes["h0"]._runtime
                await insist(
                    repairs.request, runtime, f"order/{key}", "retry", number, 5
                )


def play(schedule):
    """Return the broken promises of a schedule, its counts, and a text that explains it."""
    results = []

    async def main(sim):
        world = RefundWorld(sim, schedule)
        with world.telling():
            states = await world.run()
        refunds = await aio.run(world.refunds)
        broken = [
            SimpleNamespace(promise=f"{state} {refunds[key]}", account=key, text="")
            for key, state in states.items()
            if (state, refunds[key]) not in {("confirmed", 0), ("refunded", 1)}
        ]
        results.extend([broken, Counter(states.values())])
        results.append(world.explain(broken, __spec__.name))

    simulate(main, seed=schedule.seed, limit=10_000)
    return results


if __name__ == "__main__":
    sys.exit(
        play_seeds(lambda seed: play(Schedule.draw(seed)), *map(int, sys.argv[1:]))
    )
