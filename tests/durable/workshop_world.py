"""The workshops on three simulated hosts with two clients, under a few long faults.

To play seeds and count what they have checked, or to tell the story of one:

    python -m tests.durable.workshop_world 0 200
    python -m tests.durable.workshop_world 17
"""

from __future__ import annotations

import sys
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from random import Random

import trio

from clusterkit.errors import StoreError
from clusterkit.testing import simulate
from tests.promises import OVERTIME

from .audit import DONE, Fault, Violation
from .spikes import Spike
from .trials import Trials
from .workshop import MIX, UNFINISHED, Customers, Log, workshop_class
from .workshop_audit import ORDERLY, RECOVERY, REPEATS, Audit
from .world import CLIENTS, LATE, STORE, World, play_seeds

FAULTS = tuple(sorted(set(REPEATS) - {"kill"}))

SHORT, MIXED, LONG = (0, 0.05, 0.3, 1), (0, 0, 0.5, 0.5, 3, 6, 12, 25), (0, 6, 25)
"""Seconds that handlers and steps take."""

AMPLE = 3000.0
"""A grace that outlasts all tasks of a schedule."""

_TRIES = """select 'post', key, tries from ck_post where error not like '%Refused%'
union all select 'reminder', key, stamp & 15 from ck_reminder where kind = 'workshop'"""
_HAS_VALUE = "select 1 from ck_state where key = :key and value is not null"


@dataclass(frozen=True)
class Schedule:
    """What a seed decides in advance; see also the schedule of the bank."""

    seed: int
    faults: tuple[str, ...]
    mix: dict[str, float]
    lengths: tuple[float, ...] = MIXED
    fates: tuple[str, ...] = ("",)
    keys: int = 4
    trials: int = 0
    """Keys that are deleted and go stale; see `trials`."""
    on_asyncio: bool = False
    grace: float = 0.0
    attempts: int = 5
    tempo: float = 12.0
    """By how much requests and faults are rarer than in the bank."""
    latency: float = 0.03
    call_timeout: float = 5.0
    store_timeout: float = 4.5
    is_harsh: bool = False
    seconds: float = 20.0
    traffic: float = inf
    """Seconds between the quick calls that two workshops get during a split."""
    callers: tuple[str, ...] = CLIENTS
    works: float = inf
    """How many are ordered at most."""
    splits: tuple[float, ...] = (30, 150)
    """Seconds that a split lasts."""
    settled: float = 1200.0
    """Seconds after the last fault after which the audit names the work that is left."""
    spike: Spike | None = None
    roster: bool = True
    """Without it, both sides of each split contend for the tasks, even if nobody calls."""

    @classmethod
    def draw(cls, seed):
        """Of each five seeds, one has no fault, one only shutdowns, and one a long split."""
        rng = Random(f"{seed}/workshops")
        left_out = rng.sample(list(MIX), rng.choice([0, 0, 2, 4]))
        options = {
            "faults": tuple(sorted(rng.sample(FAULTS, rng.choice([1, 1, 2, 4])))),
            "mix": {way: weight for way, weight in MIX.items() if way not in left_out},
            "lengths": rng.choice([SHORT, MIXED, MIXED, LONG]),
            "fates": (
                "",
                "",
                "",
                *rng.choice([(), ("fails",), ("fails", "crashes"), ("kills",)]),
            ),
            "keys": rng.choice([2, 4, 12]),
            "grace": rng.choice([0, 0, 4, AMPLE]),
            "attempts": rng.choice([1, 5, 5]),
            "latency": rng.choice([0.002, 0.03, 0.1]),
            "call_timeout": rng.choice([1, 5]),
            "is_harsh": rng.random() < 0.5,
        }
        options["traffic"] = rng.choice([inf, 3, 3, 20])
        options["callers"] = rng.choice([CLIENTS, CLIENTS, CLIENTS[:1], CLIENTS[1:]])
        if seed % 5 == 0:
            options |= {
                "faults": (),
                "fates": ("", "", "fails", "crashes"),
                "lengths": MIXED,
            }
        elif seed % 5 == 1:
            options["faults"] = tuple(rng.sample(sorted(ORDERLY), 2))
            options |= {"mix": {"task": 4, "call": 1}, "lengths": SHORT, "fates": ("",)}
            options |= {"tempo": 2, "seconds": 6}
        elif seed % 5 == 2:
            options |= {"faults": ("split",), "fates": ("",), "is_harsh": True}
            options |= {"keys": 2, "tempo": 6, "seconds": 4}
        options["spike"] = Spike.draw(seed, options.get("seconds", cls.seconds))
        return cls(seed, trials=2, on_asyncio=seed % 2 == 1, **options)


class WorkshopWorld(World):
    """Plays one schedule."""

    def __init__(self, sim, schedule):
        super().__init__(sim, schedule, schedule.spike, roster=schedule.roster)
        self.tempo = schedule.tempo
        self.log, self.violations = Log(lambda: sim.now), []
        self.log.kill = self.kill
        workshop = workshop_class(
            self.log,
            on_asyncio=schedule.on_asyncio,
            grace=schedule.grace,
            attempts=schedule.attempts,
        )
        choices = schedule.keys, schedule.mix, schedule.lengths, schedule.fates
        self.customers = Customers(workshop, self.log.now, *choices)
        self.trials = Trials(self)
        self.last_request = inf
        self.operator = self.kills = None

    def options(self):
        return {"entities": [self.customers.workshop, *self.trials.entities]}

    async def started(self, node):
        """Only clients order work."""

    def some_entity(self):
        works = self.customers.works[-3:]
        return "workshop", self.rng.choice(works).first_key if works else "w0"

    async def operate(self, node, caller, rng):
        is_enough = len(self.customers.works) >= self.schedule.works
        if is_enough or self.sim.now > self.last_request:
            return
        work, caller = self.customers.draw(rng), rng.choice(self.schedule.callers)
        async with trio.open_nursery() as nursery:
            if work.way == "erased":
                nursery.start_soon(self.erase, work.first_key)
            await self.order(caller, work)
            nursery.cancel_scope.cancel()

    async def erase(self, key):
        """Erase a workshop as soon as it has committed something."""
        while not self.store.execute(_HAS_VALUE, key=key):
            await trio.sleep(0.1)
        with suppress(StoreError):
            await self.operator.store.delete("workshop", key)
            self.tell(f"{key} is erased")

    async def fault(self, name):
        if name not in self.lasting:
            await super().fault(name)
            self.check_tries()

    def check_tries(self):
        """Only a try that runs, or has just lost its race, stays counted."""
        names = {fault.name for fault in self.faults}
        if not names <= {"split", *ORDERLY} or any(self.schedule.fates):
            return
        for way, key, tries in self.store.execute(_TRIES):
            # A reminder that waits for long behind other work fails with a timeout.
            busy = sum(
                w.seconds + w.hook_seconds for w in self.customers.works if w.key == key
            )
            if tries > 1 + ("split" in names) and (way == "post" or busy < 30):
                text = (
                    f"at {self.sim.now:.2f} a {way} that never fails has {tries} tries"
                )
                self.violations.append(Violation("tries", key, text))

    def kill(self, host):
        """Crash a host for the work that runs on it, unless another fault has the host."""
        if host not in self.free:
            return False
        self.free.remove(host)
        self.kills.start_soon(self._kill, host)
        return True

    async def _kill(self, host):
        [killer] = [work for work in self.customers.works if work.fate == "kills"]
        self.faults.append(fault := Fault("kill", self.sim.now, number=killer.number))
        await self.sim.crash(host)
        await self.last(f"work {killer.number} has killed {host}", 1)
        await self.start(host)
        fault.ended = self.sim.now

    async def reset(self):
        """The clients lose their connections to a host, which stays healthy."""
        host = self.victim()
        self.tell(f"the clients' links to {host} are cut")
        for client in CLIENTS:
            self.sim.cut(client, host)

    async def split(self):
        """A long partition, with a client on each side."""
        side = [self.victim(), CLIENTS[1]]
        async with trio.open_nursery() as nursery:
            for key in self.customers.keys[:2]:
                nursery.start_soon(self.keep_calling, key)
            await self.divide(side, seconds=self.schedule.splits)
            nursery.cancel_scope.cancel()

    async def keep_calling(self, key):
        while True:
            await trio.sleep(self.schedule.traffic * self.rng.uniform(0.5, 1.5))
            work = self.customers.add(way="call", key=key, confirms=True)
            caller = self.rng.choice(self.schedule.callers)
            self.requests.start_soon(self.order, caller, work)

    async def order(self, caller, work):
        return await self.customers.order(self.clients[caller], caller, work)

    async def isolate(self):
        """Once the clients have had time to leave their contact, their calls succeed."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(super().isolate, (20, 80))
            nursery.start_soon(self.call_beside, self.faults[-1], nursery)

    async def call_beside(self, fault, isolation):
        await trio.sleep(RECOVERY)
        if len(isolation.child_tasks) == 1:
            return
        work = self.customers.add(way="call", key=f"beside{next(self.numbers)}")
        self.customers.keys.append(work.key)
        request = await self.order("c0", work)
        others = self.faults + self.spikes
        is_alone = all(f.ended + RECOVERY < request.began for f in others if f is not fault)  # fmt: skip
        is_quick = request.outcome == DONE and request.ended < request.began + 10
        if is_alone and not is_quick:
            text = f"c0 stays with a host that is cut off: {request}"
            self.violations.append(Violation("contact", work.key, text))

    async def run(self):
        """Return the `Audit`."""
        self.operator = await self.sim.start("operator", store=STORE)
        async with self.running(), trio.open_nursery() as self.kills:
            self.log.client = self.clients["c1"]
            self.last_request = self.sim.now + self.schedule.seconds + 4
            await self.trials.play_faults()
            await trio.sleep(LATE if "late_commits" in self.schedule.faults else 1)
            with trio.move_on_after(self.schedule.settled + OVERTIME):
                while self.store.execute(UNFINISHED) != [(0,)]:
                    await trio.sleep(1)
            lines = await self.customers.journals(self.clients["c0"])
        audit = Audit(
            self.customers,
            self.log.runs(),
            lines,
            self.faults,
            attempts=self.schedule.attempts,
            has_grace=self.schedule.grace == AMPLE,
            spikes=self.spikes,
        )
        audit.violations += self.violations
        self.overload.add_to(audit)
        return audit


def play(schedule):
    """Return the broken promises of a schedule, its counts, and a text that explains it."""
    results = []

    async def main(sim):
        world = WorkshopWorld(sim, schedule)
        with world.telling():
            audit = world.trials.add_to(await world.run())
        results.extend([audit.violations, audit.counts])
        results.append(world.explain(audit.violations, __spec__.name))

    simulate(main, seed=schedule.seed, limit=10_000)
    return results


if __name__ == "__main__":
    sys.exit(
        play_seeds(lambda seed: play(Schedule.draw(seed)), *map(int, sys.argv[1:]))
    )
