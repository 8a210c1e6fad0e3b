"""Jobs, batches and paused queues on three simulated hosts, under a random schedule of faults.

To play seeds and count what they have checked, or to tell the story of one:

    python -m tests.durable.batches.world 0 200
    python -m tests.durable.batches.world 17
"""

from __future__ import annotations

import sys
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count
from math import inf
from random import Random

import trio

from clusterkit.errors import ClusterError
from clusterkit.testing import simulate
from tests.durable.checkouts import Ledger
from tests.durable.spikes import Spike
from tests.durable.workshop import Log
from tests.durable.world import (
    CLIENTS,
    FAULTS,
    HOSTS,
    LATE,
    STORE,
    World,
    insist,
    play_seeds,
)
from tests.promises import OVERTIME
from tests.waiting import until

from .audit import LEASE, LIMIT_ROWS, PAUSE_ROWS, ROWS, Audit, Freeze
from .endpoints import endpoint_classes, switch
from .jobs import (
    FIRST_LIMITS,
    LEDGER,
    LIMITS,
    PLAIN,
    SHARED,
    TRIES,
    Job,
    outcome_of,
    worker_class,
)
from .journal import SimulatedJournal
from .queue_audit import check_queues, check_retries
from .queues import Queues, Sender

LONG_FAULTS = ("kill", "freeze", "maroon", "lock_out", "split", "slow_handler")
"""Faults that can outlast a lease. Most hit a host on which a call runs."""


@dataclass(frozen=True)
class Schedule:
    """What a seed decides in advance; see also the schedule of the bank."""

    seed: int
    faults: tuple[str, ...]
    jobs: tuple[tuple[float, Job], ...] = field(repr=False)
    """Each with the seconds until its post. Those of one key follow each other."""
    aimed: tuple[str, ...] = ()
    """Faults that follow each other, after `seconds`."""
    on_asyncio: bool = False
    is_saga: bool = True
    grace: float = 0.0
    latency: float = 0.03
    call_timeout: float = 5.0
    store_timeout: float = 4.5
    is_harsh: bool = False
    seconds: float = 0.0
    settled: float = 600.0
    """Seconds after the last fault after which each job must have ended."""
    spike: Spike | None = None
    queues: Queues = field(default=Queues(), repr=False)

    @classmethod
    def draw(cls, seed, *, jobs=4, seconds=30):
        """Of each five seeds, one has no fault, and one only long faults."""
        rng = Random(f"{seed}/batches")
        names = (*FAULTS, *LONG_FAULTS, "deploy", "crash_entity")
        mixed = rng.sample(names, rng.choice([2, 3, 5, 8]))
        faults = {0: [], 1: rng.sample(LONG_FAULTS, 3)}.get(seed % 5, mixed)
        planner = Planner(rng, has_timeouts=not faults)
        schedule = cls(
            seed,
            tuple(sorted(faults)),
            tuple(
                (rng.uniform(0, seconds * 0.7), planner.root(n)) for n in range(jobs)
            ),
            on_asyncio=seed % 2 == 1,
            is_saga=rng.random() < 0.7,
            grace=rng.choice([0, 0, 4, 30]),
            latency=rng.choice([0.002, 0.03, 0.1]),
            call_timeout=rng.choice([1, 5]),
            is_harsh=rng.random() < 0.5,
            seconds=seconds,
            spike=Spike.draw(seed, seconds),
        )
        service = next(name for name in planner.services if name in LIMITS)
        return schedule.with_queues(service) if seed % 7 else schedule

    def with_queues(self, service):
        """Add pauses and priorities to a service."""
        rng = Random(f"{self.seed}/queues")

        def ranked(job):
            priority = rng.choice([0, 0, 1, 2, 3]) * (job.services == (service,))
            children = tuple(map(ranked, job.children))
            return job._replace(priority=priority, children=children)

        queues = Queues.draw(rng, [service], self.seconds * 0.7)
        return replace(
            self,
            jobs=tuple((at, ranked(job)) for at, job in self.jobs),
            queues=queues,
        )


class Planner:
    """Draws jobs that compete for two services."""

    def __init__(self, rng, *, has_timeouts):
        self.rng, self.numbers, self.has_timeouts = rng, count(), has_timeouts
        self.services = rng.sample([name for name in FIRST_LIMITS if name != PLAIN], 2)

    def root(self, index):
        """Return a batch or a single job. Some use the entity of an earlier one."""
        rng = self.rng
        action = rng.choice(["", "", "", "", "cancel", "remove"])
        draw = (
            self.single if index % 2 else partial(self.batch, size=rng.choice([4, 8]))
        )
        job = draw(is_doomed=bool(action))
        return job._replace(key=f"root{rng.randint(index // 2, index)}", action=action)

    def single(self, *, is_doomed):
        """Only a job that will be cancelled may be endless. Others can share an entity."""
        rng, number = self.rng, next(self.numbers)
        services = tuple(rng.sample(self.services, rng.choice([1, 1, 2])))
        seconds = rng.choice([0, 0, 0.3, 0.3, 1, 1, 2, 2, 5, 5, 22])
        ending = rng.choice([*["returns"] * 7, "rejects", *["never"] * 3 * is_doomed])
        return Job(
            number,
            SHARED if ending != "never" and rng.random() < 0.3 else f"w{number}",
            tenant=rng.choice("aaabc"),
            services=services,
            seconds=seconds,
            timeout=seconds + 1 if self.has_timeouts else None,
            failures=rng.choice([0, 0, 0, 0, 1, TRIES - ("removed" in services)])
            * (seconds < 5),
            ending=ending,
            bugs=rng.choice([*[0] * 9, 2]),
            patience=rng.choice([0, 1, 8, 25]) * rng.random(),
        )

    def batch(self, *, size, is_doomed):
        rng, job = self.rng, self.single(is_doomed=is_doomed)
        waits = rng.choice(["gather", "gather", "group", "group", "race", "timer"])
        is_doomed |= waits in {"race", "timer"}
        children = [self.single(is_doomed=is_doomed) for _ in range(size)]
        if rng.random() < 0.3:
            children.append(self.batch(size=2, is_doomed=is_doomed))
        return job._replace(
            children=tuple(children), waits=waits, bugs=rng.choice([0, 0, 2])
        )


class BatchWorld(World):
    """Plays one schedule.

    Attributes:
        outcomes: By the number of a job, what `result` has told its client.
        lowered_at: When the last slot of the first release has run out.
        parked: The keys of the entities that were seen with a parked task.
    """

    tempo = 5.0

    def __init__(self, sim, schedule):
        super().__init__(sim, schedule, schedule.spike)
        self.log, self.worker = Log(lambda: sim.now), None
        self.jobs = [job for _, job in schedule.jobs]
        self.outcomes, self.freezes, self.parked = {}, [], set()
        self.lowered_at = inf
        self.journal = SimulatedJournal(sim, self.store)
        self.sender = Sender(self, schedule.queues)

    @property
    def client_of_queues(self):
        return self.clients["c1"]

    def options(self):
        release = {
            "version": self.version,
            "on_asyncio": self.schedule.on_asyncio,
        }
        self.worker = worker_class(
            self.log,
            is_saga=self.schedule.is_saga,
            grace=self.schedule.grace,
            busy_keys=self.busy_keys,
            **release,
        )
        has_queues = any(self.schedule.queues)
        endpoints = endpoint_classes(self.log, **release) if has_queues else ()
        return {"entities": [self.worker, Ledger, *endpoints]}

    async def started(self, node):
        if all(self.versions[host] > 1 for host in self.sim.nodes):
            self.lowered_at = min(self.lowered_at, self.sim.now + LEASE)

    async def operate(self, node, caller, rng):
        """The schedule has all requests."""

    async def watch_parking(self):
        while True:
            rows = self.select("select key from ck_task where state = 'parked'")
            self.parked.update(key for (key,) in rows)
            await trio.sleep(1)

    def select(self, sql):
        """Return no rows if a table has not been needed yet."""
        tables = {
            name for (name,) in self.store.execute("select name from sqlite_master")
        }
        needed = {word for word in sql.split() if word.startswith("ck_")}
        return self.store.execute(sql) if needed <= tables else []

    def busy_keys(self):
        return {
            key
            for (key,) in self.select("select key from ck_task where kind = 'worker'")
        }

    def some_entity(self):
        return "worker", self.rng.choice(sorted(self.busy_keys()) or [SHARED])

    # The clients.

    @contextmanager
    def node_for(self, way):
        """Yield a client, or a host that no fault may end or freeze meanwhile."""
        if way == "host" and self.free:
            host = self.free.pop(0)
            try:
                yield self.sim.nodes[host]
            finally:
                self.free.append(host)
        else:
            yield self.client_of_queues

    async def submit_all(self, key):
        began = self.sim.now
        for delay, job in self.schedule.jobs:
            if job.key == key:
                await trio.sleep_until(began + delay)
                await self.submit(job)

    async def submit(self, job):
        """Post a job through one client, and await its result through either."""
        sender, reader = (
            self.clients[self.rng.choice(CLIENTS)].entity(self.worker, job.key)
            for _ in "ab"
        )
        await insist(
            sender.idempotent(f"job {job.number}").post, self.worker.job, job.plan
        )
        self.tell(f"job {job.number} is posted to {job.key}")
        async with trio.open_nursery() as nursery:
            if job.action:
                nursery.start_soon(self.interrupt, sender, job)
            await trio.sleep(self.rng.choice([0, 0.5]))
            latest = partial(reader.result, self.worker.job, latest=True)
            outcome = await outcome_of(latest)
            self.outcomes[job.number] = outcome
            self.tell(f"job {job.number} has ended with {outcome}")

    async def interrupt(self, ref, job):
        """End a job in time, or as the last one. It must have begun: calls overtake posts."""
        ends = self.sim.now + job.patience
        while self.sim.now < ends and len(self.outcomes) < len(self.jobs) - 1:
            await trio.sleep(min(1, ends - self.sim.now) + 0.001)
        while job.key not in self.busy_keys() and job.number not in self.outcomes:
            await trio.sleep(0.5)
        await insist(
            ref.idempotent(f"end {job.number}").call, getattr(self.worker, job.action)
        )
        self.tell(f"{job.action} of job {job.number} is answered")

    # The faults.

    def victim(self, hosts=HOSTS):
        busy = [r.host for r in self.log.runs() if r.ended == inf and r.host in hosts]
        return busy[-1] if busy and self.pick(False, True) else super().victim(hosts)

    async def kill(self):
        if host := self.take():
            await self.sim.crash(host, silent=self.rng.random() < 0.5)
            await self.last(f"{host} is dead", 0.01, 30)
            await self.start(host)

    async def pause(self, seconds=(1, 7, 12)):
        if host := self.take():
            began = self.sim.now
            self.sim.pause(host)
            await self.last(f"{host} is frozen", *seconds)
            self.sim.resume(host)
            self.freezes.append(Freeze(host, began, self.sim.now))
            self.free.append(host)

    async def freeze(self):
        await self.pause((16, 40))

    async def lock_out(self, host=None):
        """A host loses the store, but keeps its entities."""
        host = host or self.victim()
        self.store.down(host, silent=self.rng.random() < 0.5)
        await self.last(f"{host} has no store", 16, 45)
        self.store.up(host)

    async def maroon(self):
        """A host loses the store and all other machines."""
        self.sim.partition([host := self.victim()])
        self.tell(f"{host} is cut off")
        await self.lock_out(host)
        self.sim.heal()

    async def split(self):
        await self.divide([self.victim(), CLIENTS[1]], seconds=(20, 50))

    async def disturb_entity(self, handler, *args):
        _, key = self.some_entity()
        self.tell(f"{key} gets {handler}{args}")
        with suppress(ClusterError):
            await self.clients["c0"].call(f"worker/{key}", handler, *args)

    async def slow_handler(self):
        await self.disturb_entity("dawdle", self.pick(3, 20))

    async def crash_entity(self):
        await self.disturb_entity("crash")

    # Faults that are only aimed.

    async def blackout(self):
        """All hosts die, so only the store knows of the steps that wait."""
        self.tell("all hosts die")
        self.free.clear()
        for host in HOSTS:
            await self.sim.crash(host)
        for host in HOSTS:
            await self.start(host)

    async def replace_all(self):
        self.version += 1
        await self.blackout()

    async def lose_offer(self):
        await until(
            lambda: self.select("select 1 from ck_wait where state = 'offered'")
        )
        await self.blackout()

    async def lose_rows(self):
        """Somebody deletes the line, and a day passes."""
        self.store.execute("delete from ck_wait where state = 'waiting'")
        await self.sim.skip(86_400)

    async def pause_at_an_offer(self):
        """An operator resumes a limit, and pauses it again before a parked step has woken."""
        node = self.sim.nodes[HOSTS[0]]
        await switch(node, PLAIN, pauses=False)
        await until(lambda: self.select("select 1 from ck_wait where expires > 0"))
        await switch(node, PLAIN, pauses=True)
        await trio.sleep(5)

    async def resume_and_die(self):
        """A node that hosts nothing resumes a limit, and tells nobody."""
        node = await self.sim.start("operator", store=STORE)
        await switch(node, PLAIN, pauses=False)
        await self.sim.crash("operator")

    async def jump_ahead(self):
        self.store.set_clock(3600)

    def rows(self):
        return self.select(ROWS) + self.select(LIMIT_ROWS) + self.select(PAUSE_ROWS)

    async def run(self):
        """Return the `Audit`."""
        async with self.running(), trio.open_nursery() as watching:
            watching.start_soon(self.watch_parking)
            async with trio.open_nursery() as clients:
                for key in sorted({job.key for job in self.jobs}):
                    clients.start_soon(self.submit_all, key)
                async with trio.open_nursery() as beside:
                    if any(self.schedule.queues):
                        beside.start_soon(self.sender.play)
                    await self.play_faults()
                    for name in self.schedule.aimed:
                        await self.fault(name)
                if any(self.schedule.queues):
                    watching.start_soon(self.sender.release)
                deadline = self.sim.now + self.schedule.settled + OVERTIME
                clients.cancel_scope.deadline = deadline
            await trio.sleep(LATE if "late_commits" in self.schedule.faults else 0)
            while self.rows() and self.sim.now < deadline:
                await trio.sleep(1)
            rows, ledger = self.rows(), self.clients["c0"].entity(Ledger, LEDGER)
            lines = await insist(ledger.call, Ledger.lines)
            watching.cancel_scope.cancel()
        return self.audit(rows, lines)

    def audit(self, rows, ledger):
        audit = Audit(self.jobs + self.schedule.queues.jobs, self.log.runs())
        check_queues(audit, self.sender, self.journal.commits)
        audit.check_limits(self.freezes, self.lowered_at)
        audit.check_outcomes(self.outcomes, ledger)
        if not self.faults:
            audit.check_waste()
            check_retries(audit)
        if not (self.faults or self.spikes):
            audit.check_waits(self.parked, self.schedule.queues.services)
        for job in self.jobs:
            audit.expect(
                job.number in self.outcomes, "progress", job.number, "has no result"
            )
        audit.check_rows(rows)
        self.overload.add_to(audit)
        audit.counts.update(faults=len(self.faults), parked=len(self.parked))
        return audit


def play(schedule):
    """Return the broken promises of a schedule, its counts, and a text that explains it."""
    results = []

    async def main(sim):
        world = BatchWorld(sim, schedule)
        with world.telling():
            audit = await world.run()
        results.extend([audit.violations, audit.counts])
        results.append(world.explain(audit.violations, __spec__.name))

    simulate(main, seed=schedule.seed, limit=10_000)
    return results


if __name__ == "__main__":
    sys.exit(
        play_seeds(lambda seed: play(Schedule.draw(seed)), *map(int, sys.argv[1:]))
    )
