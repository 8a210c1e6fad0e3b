"""Plays a backlog in virtual time. This module also runs on the latest releases.

A computation holds the simulation's only loop, so two hosts share one processor.
"""

from __future__ import annotations

import logging
from collections import Counter
from dataclasses import dataclass, field
from random import Random
from typing import NamedTuple
from unittest.mock import patch

import msgpack
import trio

from clusterkit import DurableEntity, Limit, TaskRun, call, now, saga
from clusterkit.testing import simulate
from tests.entities.overload.busy_hosts import hold
from tests.promises import OVERTIME

from .scaling import scaled_bounds

STORE = "jobs.db"

INSERT = """insert into ck_post (kind, key, due, sender, posted, tries, data)
values ('job', :key, 0, 'sql', :posted, 0, :data)"""
"""The row that `using` writes."""

PROBE_JOBS = 3
"""The jobs of each probe."""

PATIENCE = 120 + OVERTIME
"""Seconds in which no job runs, after which the others count as lost."""


class Job(NamedTuple):
    probe: object
    """None for a job of the batch."""
    since: float
    """When it was posted, or when the hosts were back."""


@dataclass
class Record:
    """What has happened to a backlog.

    Attributes:
        jobs: By key.
        runs: The time and the key of each job that has run.
        entities: The most entities that the hosts have had loaded together.
        tasks: The most unfinished tasks.
        left: The rows of posts and tasks at the end.
        warnings: How often each event was logged.
    """

    jobs: dict = field(default_factory=dict)
    runs: list = field(default_factory=list)
    entities: int = 0
    tasks: int = 0
    left: int = 0
    warnings: Counter = field(default_factory=Counter)

    def waits(self, probe):
        """Return the seconds for which each job of a probe has waited; None is the batch."""
        jobs = ((at, self.jobs[key]) for at, key in self.runs)
        return [at - job.since for at, job in jobs if job.probe == probe]

    def text(self):
        """Return when each probe has run, and how much of the batch was done by then."""
        zero = min(job.since for job in self.jobs.values())
        lines, done = [], 0
        for at, key in self.runs:
            probe, since = self.jobs[key]
            done += probe is None
            if probe:
                lines.append(
                    f"{at - zero:8.1f} after {done:4} of the batch: one of the {probe}, "
                    f"due at {since - zero:.1f}"
                )
        return "\n".join([*lines, f"warnings: {dict(self.warnings) or 'none'}"])


def class_of(world):
    backlog = world.backlog
    shared = Limit("jobs", concurrency=backlog.scaled_batch(backlog.slots))

    def options(role):
        if backlog.limit == "none":
            return {}
        tenant = "small" if role == "tenant" else "large"
        limit = shared[tenant] if backlog.limit == "tenant keys" else shared
        return {"limit": limit, "priority": 3 if role == "urgent" else 0}

    class Worker(DurableEntity[None], kind="job"):
        @call
        def usual_handler(self, role: str) -> None:
            world.work(self.key)

        @call
        def own_handler(self, role: str) -> None:
            world.work(self.key)

        @saga(public=True)
        async def usual_saga(self, run: TaskRun, role: str) -> None:
            await run.step("work", self.work, **options(role))

        @saga(public=True)
        async def own_saga(self, run: TaskRun, role: str) -> None:
            await run.step("work", self.work, **options(role))

        async def work(self) -> None:
            world.work(self.key)

    return Worker


class World(logging.Handler):
    def __init__(self, backlog):
        super().__init__(logging.WARNING)
        self.backlog, self.record = backlog, Record()
        self.rng = Random(f"{backlog.seed}/keys")

    def emit(self, record):
        self.record.warnings[getattr(record, "event", record.name)] += 1

    def work(self, key):
        if key in self.record.jobs:
            self.record.runs.append((trio.current_time(), key))
        hold(self.backlog.cost)

    def insert(self, probe=None):
        key = f"{self.rng.getrandbits(64):016x}"
        way = "own" if probe and probe.has_own_handler else "usual"
        role = probe.role if probe else "batch"
        data = [f"{way}_{self.backlog.job}", "client", "sql", {}, [role], {}]
        posted = int(now().timestamp() * 1e6)
        self.store.execute(INSERT, key=key, posted=posted, data=msgpack.packb(data))
        return key

    def post(self, probes):
        """Post jobs without a checkpoint between them, so that a host finds all or none."""
        return {self.insert(probe): probe for probe in probes}

    def expect(self, posted):
        since = trio.current_time()
        self.record.jobs |= {key: Job(probe, since) for key, probe in posted.items()}

    def probes_at(self, moment):
        return [probe for probe in self.backlog.probes if probe.moment == moment]

    def batch(self):
        jobs = [None] * self.backlog.jobs
        for probe in self.probes_at("amid") * PROBE_JOBS:
            jobs.insert(self.rng.randrange(len(jobs)), probe)
        return jobs

    async def post_singly(self, moment):
        for _ in range(PROBE_JOBS):
            self.expect(self.post(self.probes_at(moment)))
            await trio.sleep(0.3)

    async def watch(self, sim):
        while True:
            nodes = sim.nodes.values()
            loaded = sum(k.active for node in nodes for k in node.statistics().entities)
            self.record.entities = max(self.record.entities, loaded)
            self.record.tasks = max(self.record.tasks, self.rows_of("ck_task"))
            await trio.sleep(0.5)

    def rows_of(self, table):
        return self.store.execute(f"select count(*) from {table}")[0][0]

    def rows_left(self):
        return self.rows_of("ck_post") + self.rows_of("ck_task")

    async def until(self, condition):
        runs, start = self.record.runs, trio.current_time()
        while not condition():
            if trio.current_time() > (runs[-1][0] if runs else start) + PATIENCE:
                return
            await trio.sleep(0.25)

    async def run(self, sim):
        backlog, record, cls = self.backlog, self.record, class_of(self)
        hosts = "ab"[: backlog.hosts]
        for host in hosts:
            seeds = [node.address for node in sim.nodes.values()]
            await sim.start(host, seeds=seeds, entities=[cls], store=STORE)
        await sim.converged()
        self.store = sim.store(STORE)
        await trio.sleep(2)
        self.post([None] * 2 * backlog.hosts)  # from now on, hosts look for new posts
        await self.until(lambda: not self.rows_left())
        await trio.sleep(2 + self.rng.random())
        for host in hosts if backlog.is_down else ():
            await sim.stop(host)
        batch = self.post(self.batch())
        self.expect(batch)
        async with trio.open_nursery() as nursery:
            for host in hosts if backlog.is_down else ():
                nursery.start_soon(sim.restart, host)
        self.expect(batch)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.watch, sim)
            await self.post_singly("just after")
            await self.until(lambda: len(record.runs) >= backlog.jobs // 4)
            await self.post_singly("long after")
            await self.until(lambda: not self.rows_left())
            nursery.cancel_scope.cancel()
        record.left = self.rows_left()


def play(backlog):
    """Return the record of a backlog."""
    world, logger = World(backlog), logging.getLogger("clusterkit")
    with scaled_bounds(backlog), patch.object(logger, "handlers", [world]):
        simulate(world.run, seed=backlog.seed, limit=100_000)
    return world.record
