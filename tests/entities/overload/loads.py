"""Actors of a known capacity, and callers that do not wait for one another."""

from __future__ import annotations

import asyncio
import random
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from math import inf

import trio

from clusterkit import DurableEntity, Entity, GenServer, aio, call, create_client
from clusterkit.errors import CallTimeout, MailboxFull

PLACES = 3
TARGETS = ("server", "asyncio", "pool", "asyncio pool", "entity", "durable")
FRONTS = ("local", "member", "client")


@dataclass
class Call:
    number: int
    began: float
    ended: float = inf
    outcome: str = "open"


@dataclass
class Scene:
    """One actor, and what has happened to the calls to it."""

    target: str = "server"
    mailbox: int = 8192
    ran: list = field(default_factory=list)
    calls: list = field(default_factory=list)

    def __post_init__(self):
        ran, is_aio = self.ran, self.target.startswith("asyncio")
        places = PLACES if self.target.endswith("pool") else 1
        sleep = asyncio.sleep if is_aio else trio.sleep

        async def work(self, number, seconds):
            ran.append(number)
            if isinstance(self, DurableEntity):
                self.state += 1
            await sleep(seconds * places)

        def handler():
            return call(concurrent=places > 1 and places)(work)

        bases = {"entity": Entity, "durable": DurableEntity[int]}
        base = bases.get(self.target, aio.GenServer if is_aio else GenServer)
        self.is_keyed = self.target in bases

        class Worker(base, **({"kind": "worker"} if self.is_keyed else {})):
            mailbox = self.mailbox
            work, other = handler(), handler()

        self.cls = Worker

    @asynccontextmanager
    async def running(self, sim, front="member", **options):
        """Start the actor, and yield a reference to it."""
        if self.is_keyed:
            options |= {"entities": [self.cls], "store": "db"}
        else:
            options |= {"actors": {"worker": self.cls}}
        self.host = await sim.start("host", **options)
        if front == "client":
            platform, nodes = sim.platform("web"), [self.host.address]
            async with create_client(
                "web", nodes=nodes, cookie="simulated", platform=platform
            ) as client:
                yield await self._ref(client)
        elif front == "member":
            web = await sim.start("web", seeds=[self.host.address])
            await sim.converged()
            yield await self._ref(web)
        else:
            yield await self._ref(self.host)

    async def _ref(self, node):
        if self.is_keyed:
            ref = node.entity(self.cls, "key")
        else:
            ref = node.ref(self.cls, "worker", at="host")
        await ref.call(self.cls.work, -1, 0)
        self.ran.clear()
        return ref

    async def call(self, ref, seconds, *, patience=inf, event="work", into=None):
        self.calls.append(made := Call(len(self.calls), trio.current_time()))
        if into is not None:
            into.append(made)
        try:
            with trio.fail_after(patience):
                await ref.call(getattr(self.cls, event), made.number, seconds)
            made.outcome = "answered"
        except CallTimeout as error:
            made.outcome = error.outcome
        except trio.TooSlowError:
            made.outcome = "given up"
        except MailboxFull:
            made.outcome = "full"
        made.ended = trio.current_time()
        return made

    async def offer(self, ref, rate, seconds, cost, *, seed=0, **how):
        """Call at random times; return the calls. `cost` is seconds, or returns them."""
        rng, calls, end = random.Random(seed), [], trio.current_time() + seconds

        async def one(seconds):
            await self.call(ref, seconds, into=calls, **how)

        async with trio.open_nursery() as nursery:
            while trio.current_time() < end:
                nursery.start_soon(one, cost() if callable(cost) else cost)
                await trio.sleep(rng.expovariate(rate))
        return calls

    async def burst(self, ref, count, cost):
        """Make calls at once; return their outcomes."""
        first = len(self.calls)
        async with trio.open_nursery() as nursery:
            for _ in range(count):
                nursery.start_soon(self.call, ref, cost)
        return [made.outcome for made in self.calls[first:]]

    def check(self):
        """Check that calls have run once and in order, and none that was refused."""
        assert self.ran == sorted(set(self.ran))
        refused = {c.number for c in self.calls if c.outcome in ("not run", "full")}
        assert not refused & set(self.ran)


def answers_a_second(calls, since):
    """Return the rate of answers from `since` seconds after the first call to the last."""
    start, end = calls[0].began + since, calls[-1].began
    good = sum(c.outcome == "answered" and start <= c.ended < end for c in calls)
    return good / (end - start)


def outcomes(calls):
    return {made.outcome for made in calls}
