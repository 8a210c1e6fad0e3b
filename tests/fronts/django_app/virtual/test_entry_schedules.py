"""Drawn histories of the option `schedule`: its entries change while hosts and the store fail."""

import json
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import combinations
from math import ceil, inf
from typing import NamedTuple
from unittest.mock import patch

import pytest
import trio

from clusterkit import ClusterNode, Limit
from clusterkit.django.database import records
from clusterkit.errors import StoreDown
from tests.fronts.django_app.virtual.entries import (
    BY_JOB,
    JOB,
    RENAMED,
    dues,
    entries,
    few_stops,  # noqa: F401
    with_jobs,
)
from tests.fronts.django_app.virtual.shops import KIND, play
from tests.promises import OVERTIME, Promise, judge

HISTORIES = 6
QUEUE, QUEUES = {"per_host": 4, "max_attempts": 3}, ("default", "mail")
FIRST = entries(poll=10, failing=20, rare=47) | entries(25, slow=20)
CHOICES = {"task": [JOB, RENAMED], "queue_name": QUEUES, "every": [10, 20, 30, 47]}

RECOVERY = 45
"""Seconds after a fault in which a lease may keep the hosts from an entry."""
CHANCE = 8
"""A time counts as lost if it was the latest for so many undisturbed seconds."""

IDENTITY = Promise("schedule-time-once", "schedule-keeps-identity")
PROMISES = {
    "doubled": [IDENTITY],
    "doubled by a job": [Promise("schedule-replaces-job")],
    "lost": [IDENTITY, Promise("schedule-times-change", "schedule-replaces-job")],
    "stopped": [Promise("schedule-time-once")],
    "stale": [Promise("schedule-makes-up-latest")],
    "overlap": [Promise("schedule-no-overlap")],
    "unwanted": [Promise("schedule-follows-settings", "schedule-times-change")],
}


@dataclass
class Life:
    """A host's settings, and the times at which it starts and stops."""

    schedule: dict
    began: float
    ready: float = inf
    leaving: float = inf
    ended: float = inf
    scheduled: dict = field(default_factory=dict)
    """When it has first started each entry's job. It may wait for other hosts before that."""


class Record(NamedTuple):
    name: str
    due: float
    path: str
    queue: str
    is_by_job: bool
    enqueued: float
    finished: float

    @classmethod
    def of(cls, row):
        times = row.run_after, row.enqueued_at, row.finished_at
        due, *others = (time.timestamp() if time else inf for time in times)
        place = row.path, row.queue_name, row.priority == BY_JOB
        return cls(json.loads(row.args)[0], due, *place, *others)


class History:
    """In each round the settings change, and a host gets them when it starts again."""

    def __init__(self, shop):
        self.shop, self.sim, self.rng = shop, shop.sim, shop.sim.generator("history")
        self.hosts = "abc"[: self.rng.choice([1, 2, 2, 3])]
        self.is_calm = self.rng.random() < 0.4
        self.schedule, self.jobs = dict(FIRST), {*self.rng.sample([*FIRST], 1)}
        self.lives, self.current, self.faults = [], {}, []

    async def run(self):
        once = ClusterNode.once

        def noted(node, name, *args, **options):
            self.current[node.name].scheduled.setdefault(name, self.sim.wall())
            return once(node, name, *args, **options)

        with patch.object(ClusterNode, "once", noted):
            await self.play()

    async def play(self):
        rng, shop = self.rng, self.shop
        shop.errors["failing"] = OSError
        shop.store.latency(rng.choice([0, 0.01, 0.05]))
        await self.on_each_host(self.start)
        for _ in range(3):
            self.change()
            await trio.sleep(rng.choice([10, 20]) - self.sim.wall() % 10)
            await rng.choice([self.disturb_all] * 3 + [self.stop_all, self.pause])()
        await self.judge()

    async def judge(self):
        self.shop.errors.clear()
        self.shop.release("slow")
        end, violations = self.sim.wall(), []
        with trio.move_on_after(120 + OVERTIME):
            while stopped := self.behind(end):
                await trio.sleep(2)
        violations += [("stopped", name) for name in stopped]
        rows = [*map(Record.of, records().order_by("enqueued_at"))]
        for name in sorted({name for life in self.lives for name in life.schedule}):
            audit = Audit(name, rows, self.lives, self.faults)
            violations += audit.violations(self.sim.wall())
        story = "\n".join(map(str, [*self.lives, self.faults, *rows]))
        judge(violations, PROMISES, story)

    def behind(self, moment):
        """Return the hosts' entries that have no record for a time after a moment."""
        names = sorted(
            {name for life in self.current.values() for name in life.schedule}
        )
        return [n for n in names if all(due.timestamp() < moment for due in dues(n))]

    def change(self):
        for what in self.rng.sample([*CHOICES, "job", "job", "presence"], 3):
            name = self.rng.choice([*FIRST, "added"])
            if name not in self.schedule:
                self.schedule |= entries(**{name: 30})
            elif what == "presence":
                del self.schedule[name]
            elif what == "job":
                self.jobs ^= {name}
            else:
                entry = self.schedule[name]
                others = [one for one in CHOICES[what] if one != entry[what]]
                self.schedule[name] = entry | {what: self.rng.choice(others)}

    async def on_each_host(self, function):
        async with trio.open_nursery() as nursery:
            for name in self.hosts:
                nursery.start_soon(function, name)

    async def start(self, name):
        life = self.current[name] = Life(dict(self.schedule), self.sim.wall())
        self.lives.append(life)
        jobs = {n: entry for n, entry in life.schedule.items() if n in self.jobs}
        schedule = {n: entry for n, entry in life.schedule.items() if n not in jobs}
        while life.ready == inf:
            with suppress(StoreDown):
                await self.shop.host(name, QUEUE, with_jobs(jobs), schedule, QUEUES)
                life.ready = self.sim.wall()

    async def stop(self, name):
        self.current[name].leaving = self.sim.wall()
        await self.sim.stop(name)
        self.current[name].ended = self.sim.wall()

    async def stop_all(self):
        await self.on_each_host(self.stop)
        await trio.sleep(self.rng.choice([5, 60, 600]))
        await self.on_each_host(self.start)

    async def pause(self):
        node = self.sim.nodes[self.hosts[0]]
        await node.pause_limit(Limit(KIND))
        await trio.sleep(25)
        await node.resume_limit(Limit(KIND))

    async def disturb_all(self):
        async with trio.open_nursery() as nursery:
            if not self.is_calm and self.rng.random() < 0.4:
                nursery.start_soon(self.fault, self.fail_store, None)
            await self.on_each_host(self.disturb)

    async def disturb(self, name):
        """Strike just after a due time, while its record is being made."""
        await trio.sleep(self.rng.choice([0, 0, 10]) + self.rng.uniform(0, 0.8))
        if self.is_calm or self.rng.random() < 0.25:
            await self.stop(name)
            await trio.sleep(self.rng.choice([0, 8]))
            await self.start(name)
        else:
            await self.fault(
                self.rng.choice([self.kill, self.freeze, self.cut_off]), name
            )

    async def fault(self, strike, name):
        began = self.sim.wall()
        await strike(name, self.rng.choice([1, 8, 40]))
        self.faults.append((began, self.sim.wall()))

    async def kill(self, name, seconds):
        life = self.current[name]
        await self.sim.crash(name, silent=self.rng.random() < 0.5)
        life.leaving = life.ended = self.sim.wall()
        await trio.sleep(seconds)
        await self.start(name)

    async def freeze(self, name, seconds):
        self.sim.pause(name)
        await trio.sleep(seconds)
        self.sim.resume(name)

    async def cut_off(self, name, seconds):
        self.shop.store.down(name, silent=self.rng.random() < 0.5)
        await trio.sleep(seconds)
        self.shop.store.up(name)

    async def fail_store(self, _, seconds):
        store = self.shop.store
        fail = self.rng.choice([store.fail_requests, store.lose_answers])
        fail(self.rng.choice([0.5, 1]))
        await trio.sleep(seconds)
        fail(0)


class Audit:
    """Compares one entry's records with the settings of the hosts that have had it."""

    def __init__(self, name, rows, lives, faults):
        self.name, self.faults = name, faults
        self.rows = [row for row in rows if row.name == name]
        self.lives = [
            (life, life.schedule[name]["every"])
            for life in lives
            if name in life.schedule
        ]

    def violations(self, end):
        found = [*self.doubled(), *self.overlaps(), *self.unwanted(), *self.lost(end)]
        return [(kind, f"{self.name}: {what}") for kind, what in found]

    def doubled(self):
        counts = Counter(row.due for row in self.rows if not row.is_by_job)
        yield from (("doubled", due) for due, count in counts.items() if count > 1)
        # After a fault, a job may repeat a run that has enqueued its task.
        for a, b in combinations(self.rows, 2):
            if a.due == b.due and self.is_undisturbed(a.enqueued, b.enqueued):
                yield "doubled by a job", b

    def overlaps(self):
        for a, b in combinations([row for row in self.rows if not row.is_by_job], 2):
            if a.queue == b.queue and a.finished > b.enqueued:
                yield "overlap", (a, b)

    def unwanted(self):
        for row in self.rows:
            own = [(life, every) for life, every in self.lives if row.due % every == 0]
            if not any(life.began <= row.due for life, _ in own):
                yield "unwanted", f"no host had this time yet: {row}"
            if not any(
                it.began <= row.enqueued <= it.ended + 1 for it, _ in self.lives
            ):
                yield "unwanted", f"no host had the entry: {row}"
            if not any(it.began < row.due + n and row.due <= it.ended for it, n in own):
                yield "stale", row

    def lost(self, end):
        have, intervals = {row.due for row in self.rows}, {n for _, n in self.lives}
        known = inf  # from when on the store surely knows the entry
        for life, every in self.lives:
            start = max(life.ready + 1, life.scheduled.get(self.name, 0))
            for moment in range(ceil(life.ready), int(min(life.leaving, end)) - CHANCE):
                due, until = moment - moment % every, moment + CHANCE
                if not self.is_undisturbed(moment, until):
                    continue
                known = min(known, until)
                # After a change of the times, a host makes up none from before its start.
                is_wanted = due > (known if len(intervals) == 1 else start)
                is_latest = all(until - until % n <= due for n in intervals)
                is_held = any(
                    r.enqueued <= until and moment <= r.finished for r in self.rows
                )
                if is_wanted and is_latest and not is_held and due not in have:
                    yield "lost", due

    def is_undisturbed(self, since, until):
        return all(until < a or b + RECOVERY < since for a, b in self.faults)


@pytest.mark.parametrize("number", range(HISTORIES))
def test_no_time_is_doubled_or_lost_and_no_records_overlap(sim_seed, number):
    play(lambda shop: History(shop).run(), sim_seed * HISTORIES + number)
