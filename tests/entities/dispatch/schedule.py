"""Draws a cluster with a pool, singletons and timers, and what happens to its hosts.

| family | its events |
|---|---|
| graceful | hosts join, meet, restart, stop, leave and go offline; some of that overlaps |
| kills | the same, and hosts are killed, with or without a reset |
| partitions | the same as graceful, and hosts are cut off |
| mixed | all of these |
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from random import Random

GRACEFUL = (
    *("join", "meet", "restart", "roll", "stop", "leave", "offline"),
    *("replace", "bounce"),
)
FAULTS = {
    "graceful": (),
    "kills": ("kill", "power_off", "kill_in_stop"),
    "partitions": ("partition", "split_in_join"),
    "mixed": ("kill", "power_off", "kill_in_stop", "partition", "split_in_join"),
}


@dataclass(frozen=True)
class Schedule:
    """What a seed plays.

    Attributes:
        hosts: Their number at the start.
        seconds: What a slow request takes a worker.
        delay: The one-way delay of the network.
        idle: That of the entities with timers.
        busy: What a handler of those entities awaits after it has set a timer.
        has_bugs: Whether some requests, ticks and handlers crash, and singletons exit.
    """

    seed: int
    family: str
    events: tuple[str, ...]
    front: str
    store: str | None
    hosts: int
    per_host: int
    seconds: float
    delay: float
    idle: float
    has_bugs: bool
    busy: float


def draw(seed):
    """Return the schedule of a seed."""
    rng, family = Random(seed), [*FAULTS][seed % len(FAULTS)]
    events = rng.choices(GRACEFUL, k=2) + rng.choices(FAULTS[family] or GRACEFUL, k=2)
    rng.shuffle(events)
    store = rng.choice([None, "db"])
    return Schedule(
        seed,
        family,
        tuple(events),
        front=rng.choice(["trio", "asyncio"]),
        store=store,
        hosts=rng.choice([2, 3]),
        per_host=rng.choice([1, 2, 4]),
        seconds=rng.choice([0.05, 0.3, 1.0]),
        delay=rng.choice([0, 0.001, 0.02]),
        idle=rng.choice([inf, 2.0]) if store else inf,
        has_bugs=rng.random() < 0.6,
        busy=rng.choice([0, 0.02, 0.3]),
    )
