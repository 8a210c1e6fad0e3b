"""Draws loads for one host: ordinary ones below its capacity, and spikes above it.

A load has all its arrivals and costs in advance, so its runs can be compared.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from typing import NamedTuple

CALLS = ("call", "def", "nested", "read")
WAYS = ("call", "def", "nested", "timer", "reminder", "hook")
PLAIN_WAYS, DURABLE_WAYS = (*WAYS, "cast"), (*WAYS, "read", "post", "saga", "saga")

DELAY = 1.0
"""Seconds for which a timer, a reminder or a task waits, and a saga of a backlog."""

CALM_SECONDS, MOST_BUSY = 8, 0.6
SLOW_STORE, LATENCY_SECONDS = (1.0, 2.5), 3
"""The range of a slow store's latency, and for how long each draw holds. With a draw for each
request, two runs of a load would differ by more than admission may add."""

SETTLED, SPIKE_END, RECOVERED, END = 9, 17, 27, 32
"""The times of a spike, which begins at `DELAY`."""


class Kind(NamedTuple):
    name: str
    is_durable: bool
    loop: str

    def __str__(self):
        return f"{'durable' if self.is_durable else 'plain'} {self.loop} {self.name}"


class Work(NamedTuple):
    """A type of work, with its own handler. A piece awaits `wait`, then computes for `cost`."""

    name: str
    kind: Kind
    way: str
    wait: float = 0
    cost: float = 0
    steps: int = 1
    """The pieces of a saga. Each has its own function."""
    between: float = 0
    """For how long a saga computes after each step."""
    delay: float = 0

    @property
    def seconds(self):
        return self.steps * (self.cost + self.between)

    @property
    def rows(self):
        """At least as many as a job writes."""
        rows = {"saga": 8 + 3 * self.steps, "post": 6, "reminder": 6}.get(self.way, 4)
        return rows * (self.kind.is_durable or self.way == "reminder")

    def __str__(self):
        numbers = zip(self._fields[3:], self[3:], strict=True)
        given = (f", {k} {v:.2g}" for k, v in numbers if v != self._field_defaults[k])
        return f"{self.name} ({self.kind}{''.join(given)})"


class Job(NamedTuple):
    due: float
    work: Work
    key: str


@dataclass
class Load:
    seed: int
    jobs: list[Job] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    latencies: list[float] = field(default_factory=list)
    store_capacity: float | None = None
    burst_rows: int = 0
    timeout: float = 5
    times: int = 0
    """The rate of a spike, as a multiple of the capacity."""

    @property
    def works(self):
        return list(dict.fromkeys(job.work for job in self.jobs))

    def add(self, due, work, key=None):
        """Add a job, by default with a key of its own."""
        self.jobs.append(Job(due, work, key or f"own {len(self.jobs)}"))

    def add_steady(self, rng, work, rate, due, end, keys=None):
        while (due := due + rng.expovariate(rate)) < end:
            self.add(due, work, keys and f"shared {rng.randrange(keys)}")

    def add_burst(self, due, work, count):
        for _ in range(count):
            self.add(due, work)
        self.burst_rows += count * work.rows

    def __str__(self):
        return ", ".join(self.notes)


def draw_kind(rng, name, is_durable):
    return Kind(name, is_durable, rng.choice(("trio", "asyncio")))


def draw_work(rng, number, kind, computes):
    way = rng.choice(DURABLE_WAYS if kind.is_durable else PLAIN_WAYS)
    cost = rng.choice((0, 0.002, 0.01, 0.03, 0.08)) * computes
    wait = rng.choice((0, 0, 0.005, 0.1, 1) if cost else (0, 0.05, 0.5, 1.5))
    work = Work(f"{way}_{number}", kind, way, wait * (way != "def"), cost)
    if way == "saga":
        between = rng.choice((0, 0, 0.01)) * computes
        return work._replace(steps=rng.randint(2, 5), between=between)
    return work._replace(delay=DELAY * (way in ("timer", "reminder", "hook")))


def longest_work(load):
    """Return the longest run of computations, if each job computed as soon as it could."""
    began = end = longest = 0
    for due, seconds in sorted(
        (due + work.delay + work.wait, work.seconds) for due, work, _ in load.jobs
    ):
        began, end = due if due > end else began, max(due, end) + seconds
        longest = max(longest, end - began)
    return longest


def draw_calm(seed):
    """Draw a service whose loop and store have room, and whose bursts fit the timeout."""
    rng, load = random.Random(f"calm {seed}"), Load(seed)
    computes, store = (
        rng.random() < 0.6,
        rng.choice(("quick", "quick", "slow", "bound")),
    )
    kinds = [draw_kind(rng, name, rng.random() < 0.65) for name in "abc"]
    kinds = kinds[: rng.randint(2, 3)]
    works = [
        draw_work(rng, number, rng.choice(kinds), computes)
        for number in range(rng.randint(3, 6))
    ]
    for work in rng.sample(works, rng.choice((0, 1, 1, 2))):
        most = rng.choice((30, 100, 300)) // work.steps
        if work.seconds:
            most = min(most, int(1.2 / work.seconds))
        load.add_burst(due := rng.uniform(0, CALM_SECONDS - 2), work, most)
        load.notes.append(f"{most} of {work.name} at {due:.1f} s")
    steady = Load(seed)
    for work in works:
        # A key that is shared with long waits would be over its own capacity.
        asks_store = store == "slow" and work.way in ("nested", "reminder")
        shares = (
            work.wait <= 0.05 and not asks_store and work.way not in ("saga", "hook")
        )
        keys = rng.choice((None, 10)) if shares else None
        rate = rng.uniform(2, 4) / work.steps**0.5
        steady.add_steady(rng, work, rate, 0, CALM_SECONDS, keys)
    busy = sum(job.work.seconds for job in load.jobs)
    for job in rng.sample(steady.jobs, len(steady.jobs)):
        if busy + job.work.seconds <= MOST_BUSY * CALM_SECONDS:
            load.add(job.due, job.work, job.key if "shared" in job.key else None)
            busy += job.work.seconds
    # In a fair order a call may wait for a busy period, both before its wait and after it.
    load.timeout = max(5, 2 * longest_work(load) + max(w.wait for w in works) + 2)
    if store == "slow":  # a nested call awaits eight requests, behind its whole burst
        load.latencies = [rng.uniform(*SLOW_STORE) for _ in range(60)]
        load.timeout += 55
    elif store == "bound":
        rate = sum(job.work.rows for job in load.jobs) / CALM_SECONDS
        load.store_capacity = max(rate / MOST_BUSY, load.burst_rows / 1.5, 200)
        store = f"{load.store_capacity:.0f} rows/s"
    load.notes += [f"{busy / CALM_SECONDS:.0%} busy", f"store {store}"]
    return load


def draw_spike(seed):
    """Draw calls above the capacity, and then at 70 % of what is theirs."""
    rng = random.Random(f"spike {seed}")
    load = Load(seed, times=rng.choice((2, 3, 5, 10)))
    kind = draw_kind(rng, "hot", rng.random() < 0.6)
    way, cost = rng.choice(("call", "call", "def")), rng.uniform(0.08, 0.15)
    work = Work("spike", kind, way, rng.choice((0, 0.005)) * (way != "def"), cost)
    keys, beside = rng.choice((16, None)), rng.choice(("", "", "backlog", "cheap"))
    load.notes.append(f"{load.times} times {way} {work}, {keys or 'many'} keys")
    load.add_steady(rng, work, load.times / cost, DELAY, SPIKE_END, keys)
    share = 0.5 if beside == "backlog" else 1
    load.add_steady(rng, work, 0.7 * share / cost, SPIKE_END, END, keys)
    if beside == "cheap":
        cheap = Work("cheap", draw_kind(rng, "cheap", rng.random() < 0.5), "call")
        load.add_steady(rng, cheap, 2, 0, SPIKE_END, rng.choice((3, None)))
        load.notes.append(f"beside {cheap}")
    elif beside == "backlog":
        add_backlog(rng, load, draw_kind(rng, "back", is_durable=True))
    return load


def add_backlog(rng, load, kind):
    """Add work that is due with the spike, and could fill the host for all of it."""
    lanes, cost = rng.randint(5, 20), rng.uniform(0.05, 0.1)
    ways = rng.choices(("saga", "saga", "post", "timer"), k=lanes)
    for number, way in enumerate(ways):
        delay = 0 if way == "post" else DELAY
        work = Work(f"{way}_{number}", kind, way, cost=cost, delay=delay)
        load.add_burst(0.9 * DELAY - 0.9 * delay, work, int(SPIKE_END / lanes / cost))
    load.notes.append(f"beside {lanes} types of {cost:.2g} s on {kind.loop}")
