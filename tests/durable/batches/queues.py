"""Draws deliveries, pauses and resumes, and sends them. Simulated and real hosts share this."""

from __future__ import annotations

import json
from collections import Counter
from contextlib import suppress
from itertools import count
from math import inf
from typing import NamedTuple

import trio

from clusterkit.errors import ClusterError, Rejected
from tests.durable.world import insist

from .endpoints import OPERATOR, SECRET, Change, endpoint_classes, limit_of, switch
from .jobs import PLAIN, Job
from .journal import pause_of

LINES = {"first": "a", "second": "b", SECRET: SECRET}
"""The endpoints that make changes and get several deliveries, with their tenants."""


class Queues(NamedTuple):
    """What a seed decides in advance. Each item has the seconds until it is sent."""

    deliveries: tuple[tuple[float, Job], ...] = ()
    changes: tuple[tuple[float, Change], ...] = ()

    @classmethod
    def draw(cls, rng, services, seconds, *, waves=2):
        """Each wave has a burst of deliveries, and pauses that begin around it."""
        planner, deliveries, changes = _Planner(rng), [], []
        for wave in range(waves):
            at = (wave + rng.random()) * seconds / waves
            names = [*[rng.choice(services)] * 5, PLAIN]
            for _ in range(6):
                deliveries += [(at + rng.random(), planner.delivery(rng.choice(names)))]
            for _ in range(3):
                begins = max(0, at + rng.uniform(-1, 2.5))
                changes += planner.pause(rng.choice(names), begins)
        return cls(tuple(sorted(deliveries)), tuple(sorted(changes)))

    @property
    def jobs(self):
        return [job for _, job in self.deliveries]

    @property
    def owners(self):
        """Who changes each target."""
        return {t: one.owner for _, one in self.changes for t, _ in one.switches}

    @property
    def services(self):
        names = {target.partition("/")[0] for target in self.owners}
        return names.union(*(job.services for job in self.jobs))


class _Planner:
    def __init__(self, rng):
        self.rng, self.numbers, self.owners = rng, count(1000), {}

    def delivery(self, service):
        rng, number = self.rng, next(self.numbers)
        key = rng.choice([*LINES, *[f"e{number}"] * 3])
        return Job(
            number,
            key,
            tenant=LINES.get(key) or rng.choice("aabc"),
            services=(service,),
            seconds=rng.choice([0, 0.3, 1, 1]),
            failures=int(key in LINES and rng.random() < 0.2),
            priority=rng.choice([0, 0, 0, 1, 2, 2, 3]),
        )

    def pause(self, service, at):
        """Return a pause and its resume, with their times."""
        rng = self.rng
        target = service + rng.choice(["", "", "", "/a", "/a", "/b", f"/{SECRET}"])
        self.owners.setdefault(target, rng.choice([*LINES, OPERATOR, OPERATOR]))
        ends = at + rng.choice([0.05, 2, 6, 6, 15])
        return [(at, self.change(target, True)), (ends, self.change(target, False))]

    def change(self, target, pauses):
        """Some changes first switch another target of their owner, or the same one."""
        rng, owner = self.rng, self.owners[target]
        own = [one for one in self.owners if self.owners[one] == owner]
        before = [(rng.choice(own), rng.random() < 0.5)] * (rng.random() < 0.3)
        change = Change(next(self.numbers), owner, (*before, (target, pauses)))
        if owner == OPERATOR:
            return change._replace(way=rng.choice(["client", "host"]))
        return change._replace(
            way=rng.choice(["call", "call", "post", "update"]),
            ending=rng.choice([*["commits"] * 5, "rejects", "crashes"]),
            retries=rng.random() < 0.4,
            seconds=rng.choice([0, 0, 0.5]),
        )


class Sender:
    """Sends the requests of `Queues`.

    Its world has `log`, `journal`, `client_of_queues`, `tell(text)` and the block `node_for(way)`.

    Attributes:
        readings: For each sure change of an operator, its switch and what `limit_usage` then said.
    """

    def __init__(self, world, queues):
        self.world, self.queues = world, queues
        self.readings, self.counts = [], Counter()
        self._classes, self._numbers = endpoint_classes(world.log), count(10_000)
        self._in_doubt = set()

    async def play(self, begins=0, ends=inf):
        """Send what is due between two times.

        The deliveries of an endpoint follow each other, and so do the changes of an owner.
        """
        began, lines = trio.current_time() - begins, {}
        for at, job in self.queues.deliveries:
            lines.setdefault((self._deliver, job.key), []).append((at, job))
        for at, change in self.queues.changes:
            lines.setdefault((self._change, change.owner), []).append((at, change))

        async def send_all(send, items):
            for at, item in items:
                if begins <= at < ends:
                    await trio.sleep_until(began + at)
                    await send(item)

        async with trio.open_nursery() as nursery:
            for (send, _), items in lines.items():
                nursery.start_soon(send_all, send, items)

    async def release(self):
        """Keep resuming what is paused, and retrying what sleeps.

        It touches nothing else, since that could wake a step which a resume has forgotten.
        """
        while True:
            for target, owner in self.queues.owners.items():
                if pause_of(target) in self.world.journal.latest().pauses:
                    switches = ((target, False),)
                    await self._change(Change(next(self._numbers), owner, switches))
            last = {run.number: run.how for run in self.world.log.runs()}
            for job in self.queues.jobs:
                if last.get(job.number) == "sleeps":
                    retry = Change(next(self._numbers), job.key, retries=True)
                    await self._change(retry)
            await trio.sleep(1)

    def _ref(self, key, number):
        cls = self._classes[key == SECRET]
        ref = self.world.client_of_queues.entity(cls, key)
        return cls, ref.idempotent(str(number))

    async def _deliver(self, job):
        cls, ref = self._ref(job.key, job.number)
        await insist(ref.post, cls.deliver, job.plan)

    async def _change(self, change):
        send = self._operate if change.owner == OPERATOR else self._begin_turn
        try:
            await send(change)
        except ClusterError as error:
            self.counts["failed changes"] += 1
            self.world.tell(f"{change} has raised {error!r:.150}")
        else:
            self.world.tell(f"{change} is answered")

    async def _begin_turn(self, change):
        cls, ref = self._ref(change.owner, change.number)
        send = ref.call if change.way == "call" else ref.post
        handler = cls.update if change.way == "update" else cls.change
        await send(handler, json.dumps(change))

    async def _operate(self, change):
        for target, pauses in change.switches:
            try:
                with self.world.node_for(change.way) as node:
                    await switch(node, target, pauses)
            except ClusterError as error:
                if not isinstance(error, Rejected):  # it may take effect later
                    self._in_doubt.add(target)
                raise
            with suppress(ClusterError):
                node = self.world.client_of_queues
                usage = await node.limit_usage(limit_of(target))
                # A key may also count as paused with its whole limit.
                if target not in self._in_doubt and (pauses or "/" not in target):
                    self.readings.append((target, pauses, usage.paused))
