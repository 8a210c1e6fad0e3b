"""Draws a cluster, a load and a series of graceful moves. Only the store may fail.

| family | its moves |
|---|---|
| apart | each ends before the next begins |
| backlog | the same, but a handler stalls while up to 1,300 casts of one sender wait for it |
| overlap | the next may begin at once, and all hosts may restart together |
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from random import Random

FAMILIES = ("apart", "backlog", "apart", "overlap")
CLASSES = ("plain", "stored", "durable", "task", "concurrent", "plain", "durable")
MOVES = ("restart", "restart", "join", "stop", "leave", "offline", "weight")
OVERLAPPING_MOVES = ("restart_all", "replace", "bounce", "flap")
WAYS = ("cast", "cast", "cast_nowait", "asyncio_actor", "durable_entity")
BACKLOGS = (20, 1000, 4096), (1300, 5000, 4096), (1300, 100, 4096), (200, 50, 16)
"""Casts, mailbox and window: one batch, several, more than a mailbox, and some in the outbox."""


@dataclass(frozen=True)
class Schedule:
    """What a seed plays.

    Attributes:
        entities: The sort of the entities that move.
        hosts: Their number at the start.
        seconds: What a handler takes.
        delays: The one-way delays, of which each pair of machines draws one.
        burst: The casts that a sender sometimes sends without a pause.
        way: How the member without these entities sends its casts.
        backlog: The casts that wait for a stalled handler when a move begins.
        stall: The seconds of that handler.
        window: The `window_records` of the backlog's sender. If small, casts stay in its outbox.
        has_timers: Whether each entity has a timer. Some of them then get only one message.
        outage: The seconds for which the store is down, from just before each move.
    """

    seed: int
    family: str
    entities: str
    moves: tuple[str, ...]
    hosts: int
    seconds: float
    mailbox: int
    delays: tuple[float, ...]
    burst: int
    way: str
    has_middleware: bool
    backlog: int = 0
    stall: float = 0.0
    window: int = 4096
    has_timers: bool = False
    outage: float = 0.0


def draw(seed, *, only_moves=False):
    """Return the schedule of a seed; with `only_moves`, without timers and outages."""
    rng, family = Random(seed), FAMILIES[seed % len(FAMILIES)]
    moves = MOVES + OVERLAPPING_MOVES * 2 if family == "overlap" else MOVES
    schedule = Schedule(
        seed,
        family,
        entities=CLASSES[seed % len(CLASSES)],
        moves=tuple(rng.choices(moves, k=2)),
        hosts=rng.choice([2, 3]),
        seconds=rng.choice([0, 0.001, 0.004]),
        mailbox=rng.choice([8, 1000, 1000]),
        delays=rng.choice([(0,), (0.001, 0.003), (0.001, 0.001, 0.03), (0.02,)]),
        burst=rng.choice([5, 40, 40, 100]),
        way=rng.choice(WAYS),
        has_middleware=rng.random() < 0.25,
    )
    if family == "backlog":
        schedule = with_backlog(schedule, rng)
    return schedule if only_moves else with_timers_and_outages(schedule, rng)


def with_timers_and_outages(schedule, rng):
    entities = schedule.entities
    if entities in ("plain", "stored") and rng.random() < 0.4:
        entities = "stateful"
    return replace(
        schedule,
        entities=entities,
        has_timers=rng.random() < 0.5,
        outage=0.0 if entities == "plain" else rng.choice([0, 0, 0, 0.5, 3]),
    )


def with_backlog(schedule, rng):
    backlog, mailbox, window = rng.choice(BACKLOGS)
    return replace(
        schedule,
        moves=schedule.moves[:1],
        seconds=rng.choice([0, 0.001]),
        mailbox=mailbox,
        burst=rng.choice([5, 20]),
        backlog=backlog,
        stall=rng.choice([0.3, 1.5, 1.5, 1.5]),
        window=window,
    )
