"""Meters that get more calls or tasks than they can take, beside the work of a world.

The load is open loop: requests come at random times, whether or not earlier ones have ended.
It is steady before and after the spike, so a host that stays overloaded fails the audit.
The meters have their own kind, whose books stay small. They share the hosts, the store and
the faults of the world. The simulator and real processes share `Crowd` and its audit.

| kind | meaning |
|---|---|
| `counted` | a call or task counts once if it was acknowledged, and never twice |
| `refused` | a call that has failed as `not run` or `not sent` has not run |
| `recovers` | after the spike and the faults, the steady calls are answered again |
| `room` | no host runs more tasks than `max_tasks` |
| `goodput` | without a fault, the hosts answer most of what they could during the spike |
| `reruns`, `deaths` | load alone repeats no call or step, and causes no `member_down` |
| `overtakes` | without a fault, the calls of one client to one key count in their order |
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from dataclasses import dataclass
from random import Random

import trio

from clusterkit import DurableEntity, Log, aio, call, task
from clusterkit.errors import ClusterError
from tests.fronts.kinds import either
from tests.promises import OVERTIME

from .audit import DONE, NOT_DONE, UNKNOWN, Fault, Request, Violation
from .bank import outcome_of
from .workshop import Log as RunLog
from .workshop_audit import RECOVERY

RATE = 10
"""Calls a second that the simulated meters can take."""

ROWS = 40
"""Rows of a call that loads the store. Few large calls are quick to simulate."""

STEADY = 0.6
"""The load outside of the spike, as a share of the capacity."""

TARGETS = ("many", "cold", "hot", "busy", "tasks")
"""Where a spike goes. The store limits the calls to `many` keys, to `cold` keys that are
new each time, and the `tasks`. The handler of one `hot` key waits. Those of many `busy` keys
hold the loop."""

SIZES = ((10, 2), (5, 3), (5, 5), (2, 5), (3, 10), (2, 30))
"""The load as a multiple of the capacity, with the timeout of a call."""

WINDOW = 20
"""Consecutive steady calls that show a recovery."""

BOOKS = "select value from ck_state where kind = 'meter'"


@dataclass(frozen=True)
class Spike:
    """What a seed decides in advance."""

    target: str
    factor: float = 5
    timeout: float = 3
    begins: float = 2
    max_tasks: int | None = None
    """Of each host, also for the tasks of the world."""

    @classmethod
    def draw(cls, seed, seconds):
        """Return None for two of three seeds. Faults begin for so many `seconds`.

        It has a random stream of its own, so it changes no other choice of a seed.
        """
        rng = Random(f"{seed}/spike")
        if rng.randrange(3):
            return None
        factor, timeout = rng.choice([s for s in SIZES if s[1] < max(seconds * 0.6, 4)])
        target, begins = rng.choice(TARGETS), rng.uniform(0, 3)
        return cls(target, factor, timeout, begins, rng.choice([None, None, 2, 8]))

    @property
    def seconds(self):
        """Calls time out in most of this time. Tasks never do, so fewer make a backlog."""
        return 12 / self.factor if self.target == "tasks" else 2.5 * self.timeout


@dataclass(kw_only=True)
class Reading(Request):
    """One call to a meter, or the post of its task."""

    number: int
    key: str
    is_task: bool = False
    is_refused: bool = False


def meter_class(log, hold, *, on_asyncio=False):
    """Return the class of the meters; `hold(seconds)` holds the loop."""
    base = aio.DurableEntity if on_asyncio else DurableEntity

    class Meter(base[list[int]], kind="meter"):
        idle = 5.0
        ballast = Log(int)

        def write(self, number, entries) -> None:
            self.state.append(number)
            for _ in range(entries):
                self.ballast.append(number)

        @call
        async def count(self, number, entries, waits, holds):
            with log.run(_Number(number), "call", self.node.name):
                if waits:
                    await either.sleep(waits)
                if holds:
                    hold(holds)
                self.write(number, entries)

        @task(durable=True, public=True, attempts=100)
        async def survey(self, run, number, entries) -> None:
            await run.step("visit", self.visit, number)
            await run.update("write", self.write, number, entries)

        async def visit(self, number) -> None:
            with log.run(_Number(number), "step", self.node.name):
                await either.sleep(0.5)

    return Meter


@dataclass
class _Number:
    number: int


class Crowd:
    """Sends requests to the meters, and notes what has become of them.

    Args:
        meter: The class.
        log: The `Log` of its runs.
        clients: By name.
        rng: For the times and keys.
        rate: The calls a second that the meters can take.
        rows: Those of a call that loads the store; at least 5.
    """

    def __init__(self, meter, log, clients, rng, *, rate=RATE, rows=ROWS):
        self.meter, self.log, self.clients, self.rng = meter, log, clients, rng
        self.rate, self.entries = rate, rows - 5
        self.readings = []

    async def send(self, nursery, target, load, timeout):
        """Begin requests in the nursery until cancelled."""
        due = trio.current_time()
        while True:
            due += self.rng.expovariate(load * self.rate)
            if due > trio.current_time():  # a held loop must not lower the load
                await trio.sleep_until(due)
            nursery.start_soon(self._request, target, timeout)

    async def _request(self, target, timeout):
        meter, number, cost = self.meter, len(self.readings), 1 / self.rate
        keys = {"hot": "hot", "cold": f"cold{number}", "tasks": f"task{number}"}
        reading = Reading(
            self.rng.choice([*self.clients]),
            self.log.now(),
            number=number,
            key=keys.get(target, f"m{self.rng.randrange(60)}"),
            is_task=target == "tasks",
        )
        self.readings.append(reading)
        ref = self.clients[reading.caller].entity(meter, reading.key).within(timeout)
        costs = {"hot": (0, cost, 0), "busy": (0, 0, cost)}
        try:
            if reading.is_task:
                await ref.post(meter.survey, number, self.entries)
            else:
                await ref.call(
                    meter.count, number, *costs.get(target, (self.entries, 0, 0))
                )
        except ClusterError as error:
            reading.outcome, reading.error = outcome_of(error), repr(error)
            reading.is_refused = getattr(error, "outcome", "") in {
                "not run",
                "not sent",
            }
        else:
            reading.outcome = DONE
        reading.ended = self.log.now()

    def has_recovered(self, since):
        """Return whether `WINDOW` consecutive calls after a time were answered."""
        late = [r.outcome == DONE for r in self.readings if r.began >= since]
        return bytes([True] * WINDOW) in bytes(late)

    def audit(self, rows, *, is_undisturbed):
        """Yield the broken promises; `rows` are those of `BOOKS`."""
        books = [json.loads(bytes(value))["state"] for (value,) in rows if value]
        counts = Counter(number for book in books for number in book)
        runs = defaultdict(list)
        for run in self.log.runs():
            runs[run.number].append(run)
        for reading in self.readings:
            number = reading.number
            told = f"{number} at {reading.key}: {reading}; {[*map(str, runs[number])]}"
            allowed = {DONE: {1}, UNKNOWN: {0, 1}, NOT_DONE: {0}}[reading.outcome]
            if counts[number] not in allowed:
                yield Violation("counted", "", f"{counts[number]} times, {told}")
            if reading.is_refused and runs[number]:
                yield Violation("refused", "", told)
            if is_undisturbed and len(runs[number]) > 1:
                yield Violation("reruns", "", told)
        for book in books if is_undisturbed else ():
            for caller in self.clients:
                own = [n for n in book if self.readings[n].caller == caller]
                if own != sorted(own):
                    yield Violation("overtakes", "", f"{caller} has counted {own}")

    def counts(self):
        refused = sum(reading.is_refused for reading in self.readings)
        return Counter(readings=len(self.readings), refused=refused)


def _hold(seconds):
    """Let virtual time pass while no task runs, as if all machines shared one core."""
    trio.lowlevel.current_clock()._now += seconds


class Overload:
    """Plays the spike of a simulated world, if its schedule has one.

    Attributes:
        entities: The classes for the hosts of the world.
        settings: Those for their `Config`.
    """

    def __init__(self, world, spike):
        self.world, self.spike = world, spike
        self.entities, self.settings, self._violations = [], {}, []
        if spike:
            log = RunLog(lambda: world.sim.now)
            meter = meter_class(log, _hold, on_asyncio=world.schedule.on_asyncio)
            self.crowd = Crowd(meter, log, world.clients, world.sim.generator("spike"))
            self.entities = [meter]
            self.settings = {"max_tasks": spike.max_tasks} if spike.max_tasks else {}

    async def play(self):
        """Return when the hosts have recovered from the spike, or should have."""
        spike, store, send = self.spike, self.world.store, self.crowd.send
        store.capacity(RATE * ROWS)
        if spike.max_tasks:  # a task may have to wait at any time
            self.world.spikes.append(Fault("max_tasks", self.world.sim.now))
        steady = "many" if spike.target == "tasks" else spike.target
        async with trio.open_nursery() as requests, trio.open_nursery() as senders:
            senders.start_soon(send, requests, steady, STEADY, spike.timeout)
            await trio.sleep(spike.begins)
            await self._overload(requests)
            await self._expect_recovery()
            senders.cancel_scope.cancel()
        store.capacity(None)

    async def _overload(self, requests):
        """The spike lasts until its last call is due, and its last task has ended."""
        world, spike = self.world, self.spike
        world.spikes.append(fault := Fault("spike", world.sim.now))
        world.tell(f"{spike} begins, for {spike.seconds:g} s")
        with trio.move_on_after(spike.seconds):
            load = spike.factor - STEADY
            await self.crowd.send(requests, spike.target, load, spike.timeout)
        await trio.sleep(spike.timeout)
        while world.store.execute(_BACKLOG) != [(0,)] and not self._is_overdue(
            fault.began, world.schedule.settled
        ):
            await trio.sleep(1)
        fault.ended = world.sim.now
        world.tell("the spike is over")

    async def _expect_recovery(self):
        since = self.world.sim.now
        if self.world.schedule.store_timeout < 1:  # five steady calls would outlast it
            self.world.store.capacity(None)
        while not self.crowd.has_recovered(since):
            if self._is_overdue(since, RECOVERY):
                last = self.crowd.readings[-2 * WINDOW : -WINDOW]
                text = "; ".join(map(str, last))
                self._violations.append(Violation("recovers", "", text))
                return
            await trio.sleep(1)

    def _is_overdue(self, since, seconds):
        """Return whether so many seconds have passed since a time, and since the faults."""
        world = self.world
        calm = world.calm_since if world.faults else 0
        return world.sim.now > max(since, calm) + seconds + OVERTIME

    def add_to(self, audit):
        """Add the broken promises and the counts to the audit of a world that has settled."""
        if not self.spike:
            return
        world, crowd, violations = self.world, self.crowd, audit.violations
        rows, is_undisturbed = world.store.execute(BOOKS), not world.faults
        violations += self._violations
        violations += crowd.audit(rows, is_undisturbed=is_undisturbed)
        violations += self._room()
        if is_undisturbed:
            violations += self._goodput()
            deaths = [line for line in world.story if "member_down" in line]
            violations += [Violation("deaths", "", line) for line in deaths]
        audit.counts += crowd.counts() + Counter(spikes=1)

    def _room(self):
        steps = [run for run in self.crowd.log.runs() if run.part == "step"]
        for step in steps if self.spike.max_tasks else ():
            beside = [
                str(other)
                for other in steps
                if other.host == step.host and other.began <= step.began < other.ended
            ]
            if len(beside) > self.spike.max_tasks:
                yield Violation("room", "", str(beside))

    def _goodput(self):
        spike, began = self.spike, self.world.spikes[-1].began
        answers = sum(
            r.outcome == DONE and began <= r.began <= began + spike.seconds
            for r in self.crowd.readings
        )
        share = answers / (RATE * (spike.seconds + spike.timeout))
        self.world.tell(f"the goodput was {share:.2f}")
        # Commits and batches take up most of a short timeout, and the world has work, too.
        is_due = spike.target == "hot" or spike.timeout >= 10
        if share < 0.5 and is_due and spike.target != "tasks":
            yield Violation("goodput", "", f"{share:.2f} of the capacity")


_BACKLOG = """select (select count(*) from ck_task where kind = 'meter')
  + (select count(*) from ck_post where kind = 'meter')"""
