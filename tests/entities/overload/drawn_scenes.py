"""Draws programs below the capacity of their hosts. Each is a row of scenes.

A scene is a burst or a stream of work. The scenes of a program share their handlers, because
admission remembers what a handler has done: one scene can harm another that comes much later.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.entities.overload.drawn_loads import DELAY, draw_kind
from tests.entities.overload.drawn_mixes import Hop, arrivals

WAYS = ("call", "call", "call", "timer", "reminder")
PLAIN_WAYS, DURABLE_WAYS = (*WAYS, "cast"), (*WAYS, "post", "saga")

MOST_BUSY, SPAN = 0.4, 3
"""The hosts together compute for less than this share of any so many seconds."""

MOST_CALLS = 80
"""How many times a scene runs its last handler at most, unless it is an overload."""


class Scene(NamedTuple):
    """Jobs that are sent at the times `dues`. Each goes through the chain of `hops`."""

    way: str
    hops: tuple[Hop, ...]
    dues: tuple[float, ...]
    width: int = 1
    """To how many entities of the last hop a job fans out."""
    keys: int | None = MOST_CALLS
    """How many of the program's common keys it uses. None gives each call a cold key."""
    is_overload: bool = False

    @property
    def delay(self):
        return DELAY * (self.way in ("timer", "reminder"))

    @property
    def start(self):
        return self.dues[0] + self.delay

    @property
    def cost(self):
        *outer, inner = self.hops
        return sum(hop.cost for hop in outer) + self.width * inner.cost

    @property
    def is_burst(self):
        return self.width > 1 or len(set(self.dues)) < len(self.dues)

    def __str__(self):
        hops = " > ".join(f"{hop.name} ({hop})" for hop in self.hops)
        return (
            f"{'an overload of ' * self.is_overload}{len(self.dues)} {self.way}s "
            f"from {self.dues[0]:.1f} to {self.dues[-1]:.1f} s, {self.width} wide, "
            f"to {self.keys or 'cold'} keys of {hops}"
        )


@dataclass
class Program:
    seed: int
    hosts: int
    slots: int
    """The concurrency of the limit that its sagas share."""
    scenes: list[Scene] = field(default_factory=list)

    @property
    def last_due(self):
        return max((scene.dues[-1] for scene in self.scenes), default=0)

    def add(self, scene):
        """Add a scene, and make it cheaper until the hosts have room for it."""
        while busiest_share([*self.scenes, scene]) >= MOST_BUSY:
            hops = tuple(hop._replace(cost=hop.cost / 2) for hop in scene.hops)
            scene = scene._replace(hops=hops)
        self.scenes.append(scene)

    def __str__(self):
        return f"{len(self.scenes)} scenes on {self.hosts} host(s)"


def busiest_share(scenes):
    """Return the largest share of a `SPAN` that the work due in it takes, outside an overload."""
    calm = (scene for scene in scenes if not scene.is_overload)
    jobs = [(due + one.delay, one.cost) for one in calm for due in one.dues]
    seconds = (
        sum(cost for due, cost in jobs if start <= due < start + SPAN)
        for start in dict(jobs)
    )
    return max(seconds, default=0) / SPAN


def draw_program(seed):
    """Draw a program. A third are sparse, since a busy host soon overwrites what it remembers.

    A sparse program has one inner handler, which is called in turn by a handler that fans out,
    and directly. Its bursts do not overlap, and single calls between them shrink the batches.
    """
    rng = random.Random(f"scenes {seed}")
    program = Program(seed, rng.choice((1, 1, 2, 3)), rng.choice((4, 16, 64)))
    is_sparse, count = rng.random() < 1 / 3, rng.randint(5, 8)
    overload_at = rng.randrange(count) if rng.random() < 1 / 4 else None
    durable = rng.choice((0, 0.5, 0.5, 1))
    kinds = [draw_kind(rng, name, rng.random() < durable) for name in "abc"]
    inner = [draw_inner(rng, n, kinds) for n in range(1 if is_sparse else 3)]
    outer = [draw_outer(rng, n, kinds) for n in range(1 if is_sparse else 2)]
    due = 0
    for number in range(count):
        if number == overload_at:
            program.add(draw_overload(rng, program, rng.choice(inner)))
            due = program.last_due + rng.choice((15, 30, 60))
        depth = (number + 1) % 2 if is_sparse else rng.choice((0, 0, 1, 1, 2))
        hops = *rng.sample(outer, depth), rng.choice(inner)
        program.add(draw_scene(rng, due, hops, is_sparse))
        if is_sparse:
            due = program.last_due + 5
            for _ in range(rng.randint(4, 7)):
                program.add(Scene("call", (inner[0],), (due,)))
                due += rng.uniform(0.6, 1.5)
        else:
            due += rng.choice((0.1, 1, 3, 10)) * rng.uniform(0.5, 1.5)
    return program


def draw_inner(rng, number, kinds):
    cost, wait = rng.choice((0, 0, 0.001, 0.01, 0.05)), rng.choice((0, 0.01, 0.01, 0.2))
    upload = rng.choice((0, 0, 0.1)) * bool(cost)
    return Hop(f"inner_{number}", rng.choice(kinds), cost, wait, upload=upload)


def draw_outer(rng, number, kinds):
    kind, cost = rng.choice(kinds), rng.choice((0, 0, 0.002))
    is_concurrent = not kind.is_durable and rng.random() < 0.25
    return Hop(f"outer_{number}", kind, cost, rng.choice((0, 0, 0.005)), is_concurrent)


def draw_scene(rng, start, hops, is_sparse):
    inner, width = hops[-1], 1
    if len(hops) > 1 and (is_sparse or rng.random() < 0.6):
        width = rng.choice((8, 20, 40))
    count = rng.choice((1, 1, 4) if width > 1 else (10, 30, MOST_CALLS))
    count = min(count, MOST_CALLS // width)
    seconds = 0 if is_sparse else rng.choice((0, 0, 1, 4))
    dues = sorted(start + rng.uniform(0, seconds) for _ in range(count))
    way = rng.choice(DURABLE_WAYS if hops[0].kind.is_durable else PLAIN_WAYS)
    if is_sparse and rng.random() < 0.7:  # each other way has a lane of its own
        way = "call"
    # A key that is shared with long waits would be over its own capacity.
    few = 8 if inner.wait + inner.upload < 0.05 and way != "saga" else None
    keys = rng.choice((None, few, MOST_CALLS, MOST_CALLS))
    return Scene(way, hops, tuple(dues), width, keys)


def draw_overload(rng, program, inner):
    """Draw calls above the capacity, which begin when all earlier scenes have ended."""
    start, cost = program.last_due + 15, rng.uniform(0.08, 0.15)
    dues = arrivals(rng, rng.choice((2, 3)) * program.hosts / cost, 4)
    hops, dues = (inner._replace(cost=cost),), tuple(start + due for due in dues)
    return Scene("call", hops, dues, keys=None, is_overload=True)
