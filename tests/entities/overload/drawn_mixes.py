"""Draws mixes: one flow of costly calls, beside cheap calls and cheap background work.

The costly calls arrive at a rate, come from callers that keep a number of them open, or fan out
from a handler. Each may begin a chain of nested calls. The node that sends may host entities, too.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.entities.overload.drawn_loads import Kind, draw_kind

SENDERS = ("a member", "a host of another kind", "the hosts")
MEMBER, OTHER_HOST, HOSTS = SENDERS

WINDOW = 7
"""Seconds for which a mix goes on after it has settled."""

LONGEST_BURST = 1
"""Seconds of work that concurrent handlers get at once. A host begins all of such a burst."""

LEARNING = 3
"""Seconds after its first late call in which a host learns how long a chain takes."""


class Hop(NamedTuple):
    """A handler. It awaits `wait`, computes for `cost`, awaits `upload`, and calls the next hop."""

    name: str
    kind: Kind
    cost: float = 0
    wait: float = 0
    is_concurrent: bool = False
    upload: float = 0

    def __str__(self):
        mark = " concurrent" * self.is_concurrent + " after a wait" * bool(self.wait)
        mark += " before an upload" * bool(self.upload)
        return f"{self.kind}{mark} {self.cost:.2g} s"


class Fan(NamedTuple):
    """The handler that makes the calls of a flow, and what begins it."""

    kind: Kind
    way: str


class Flow(NamedTuple):
    """Calls that arrive at the times `dues`, or of which `width` are kept open."""

    name: str
    hops: tuple[Hop, ...]
    timeout: float
    keys: int | None = None
    """None gives each call a new key."""
    dues: tuple[float, ...] = ()
    width: int = 0
    in_waves: bool = False
    """Whether the next calls begin only when all that are open have ended."""
    fan: Fan | None = None

    @property
    def cost(self):
        return sum(hop.cost for hop in self.hops)

    def __str__(self):
        how = f"{self.width} open" if self.width else f"{len(self.dues)} calls"
        how += " in waves" * self.in_waves
        if self.fan:
            how += f" from a {self.fan.way} of {self.fan.kind}"
        hops = " > ".join(map(str, self.hops))
        return f"{self.name}: {how} within {self.timeout} s to {self.keys or 'new'} keys of {hops}"


class Chore(NamedTuple):
    """Background work that costs nothing. Each key has a piece that is due in each `period`."""

    name: str
    kind: Kind
    way: str
    keys: int
    period: float

    def __str__(self):
        return f"{self.name}: {self.keys} of {self.kind} each {self.period} s"


@dataclass
class Mix:
    seed: int
    hosts: int
    sender: str
    costly: Flow
    times: float = 0
    """The rate of the costly calls as a multiple of the capacity; 0 if they are kept open."""
    settled: float = 2
    is_split: bool = False
    """Whether the first hop's kind has one host, and all other kinds the other."""
    beside: list[Flow] = field(default_factory=list)
    chores: list[Chore] = field(default_factory=list)

    @property
    def end(self):
        return self.settled + WINDOW

    @property
    def is_calm(self):
        return 0 < self.times < 1

    @property
    def flows(self):
        return [self.costly, *self.beside]

    @property
    def capacity(self):
        """How many of the costly calls fit into a second."""
        cost, first = self.costly.cost, self.costly.hops[0].cost
        return 1 / max(first, cost - first) if self.is_split else self.hosts / cost

    def dues_of(self, chore, key):
        """Return the times of a key's pieces. The last second of the mix has none."""
        first = chore.period * (key + 1) / chore.keys
        count = int((self.end - 1 - first) / chore.period) + 1
        return [first + number * chore.period for number in range(count)]

    def __str__(self):
        hosts = "two hosts" if self.hosts > 1 else "one host"
        hosts += " of different kinds" * self.is_split
        rate = f", {self.times} times the capacity" * bool(self.times)
        parts = f"{hosts}, called by {self.sender}{rate}", *self.flows, *self.chores
        return "; ".join(map(str, parts))


def arrivals(rng, rate, end):
    dues, due = [], 0
    while (due := due + rng.expovariate(rate)) < end:
        dues.append(due)
    return tuple(dues)


def draw_hops(rng, depth, cost, is_split):
    """Draw a chain whose cost lies in its last hop, in any one, or in all."""
    share = rng.choice((0, 0.5, 1))
    kinds = [draw_kind(rng, name, rng.random() < share) for name in "abc"]
    payers = rng.choice(([depth - 1], [rng.randrange(depth)], range(depth)))
    concurrent, wait = rng.choice((0, 0, 0.5, 1)), rng.choice((0, 0, 0.005))
    kinds = [kinds[0], *rng.choices(kinds[is_split:], k=depth - 1)]
    return tuple(
        Hop(
            f"hop_{number}",
            kind,
            cost / len(payers) * (number in payers),
            wait,
            not kind.is_durable and number < depth - 1 and rng.random() < concurrent,
        )
        for number, kind in enumerate(kinds)
    )


def draw_mix(seed):
    rng = random.Random(f"mix {seed}")
    form = rng.choice(("open", "open", "fan", "fan", "flood", "flood", "flood", "calm"))
    depths = {"open": (1, 1, 1, 2, 3), "fan": (1, 1, 1, 2), "calm": (2, 3, 4, 5)}
    depth = rng.choice(depths.get(form, (1, 1, 1, 2, 2, 3, 4, 5)))
    hosts = rng.choice((1, 1, 2))
    is_split = hosts == 2 and depth > 1 and rng.random() < 0.4
    least = 0.08 if form == "flood" or depth > 1 else 0.03
    cost = rng.uniform(least, 0.12) + 0.05 * (hosts - 1)
    timeout = rng.choice((2, 3, 5)) if depth == 1 and form == "flood" else 5
    first, *rest = draw_hops(rng, depth, cost, is_split)
    if is_split and first.cost:  # Not promised: "concurrent handlers that compute"
        first = first._replace(is_concurrent=False)
    costly = Flow("costly", (first, *rest), timeout)
    mix = Mix(seed, hosts, rng.choice(SENDERS), costly, is_split=is_split)
    if form in ("flood", "calm"):
        add_rate(rng, mix, rng.choice((2, 3, 3) if form == "flood" else (0.3, 0.5)))
    else:
        add_callers(rng, mix, is_fan=form == "fan")
    add_beside(rng, mix)
    for way in rng.sample(
        ("timer", "reminder", "post", "saga"), rng.choice((0, 1, 1, 2))
    ):
        add_chore(rng, mix, way)
    if mix.costly.width and not any(chore.way == "timer" for chore in mix.chores):
        kind = draw_kind(rng, "timer", is_durable=False)  # these cost a test little
        mix.chores.append(Chore("timer", kind, "timer", rng.choice((30, 60)), 1))
    return mix


def draw_uploads(seed):
    """Draw a mild flood of a handler that computes and then awaits, beside many cheap calls."""
    rng = random.Random(f"uploads {seed}")
    page, user = (draw_kind(rng, name, rng.random() < 0.3) for name in ("page", "user"))
    render = Hop("render", page, rng.uniform(0.04, 0.07), upload=rng.uniform(0.05, 0.2))
    mix = Mix(seed, 1, MEMBER, Flow("costly", (render,), rng.choice((2, 3))))
    add_rate(rng, mix, rng.choice((1.3, 1.3, 1.6)))
    look_up = Hop("look_up", user, wait=rng.uniform(0.01, 0.03))
    dues = arrivals(rng, rng.uniform(12, 20), mix.end)
    mix.beside.append(Flow("cheap", (look_up,), mix.costly.timeout, dues=dues))
    return mix


def add_rate(rng, mix, times):
    mix.times = times
    if times > 1:  # the first call is late when the backlog has reached its timeout
        mix.settled = mix.costly.timeout * times / (times - 1) + 1
        mix.settled += LEARNING * (len(mix.costly.hops) > 1)
    dues = arrivals(rng, times * mix.capacity, mix.end)
    mix.costly = mix.costly._replace(dues=dues, keys=rng.choice((None, 100)))


def add_callers(rng, mix, is_fan):
    width = rng.choice((8, 20, 50, 100) if is_fan else (0, 0, 4, 16, 64, 150, 300))
    if not width:  # short calls, which only just keep the hosts busy
        hops = (hop._replace(cost=hop.cost / 3, wait=0) for hop in mix.costly.hops)
        mix.costly = mix.costly._replace(hops=tuple(hops))
        width = round(0.35 * mix.capacity)
    fitting, fan = int(0.6 * mix.costly.timeout * mix.capacity), None
    if is_fan:
        own = draw_kind(rng, "fan", rng.random() < 0.5)
        kind = rng.choice((own, mix.costly.hops[0].kind))
        way = rng.choice(
            ("call", "call", "timer", "post" if kind.is_durable else "cast")
        )
        width, fan = min(width, fitting), Fan(kind, way)
    elif width > fitting:
        mix.settled = mix.costly.timeout + 3 + LEARNING * (len(mix.costly.hops) > 1)
    hops = mix.costly.hops
    if width * mix.costly.cost > LONGEST_BURST:
        hops = tuple(hop._replace(is_concurrent=False) for hop in hops)
    mix.costly = mix.costly._replace(
        hops=hops,
        keys=rng.choice((None, width)),
        width=width,
        in_waves=width <= fitting and rng.random() < 0.25,
        fan=fan,
    )


def add_beside(rng, mix):
    """Add cheap calls to any kind, cheap chains, and calls to the handler that a fan calls."""
    costly, hops = mix.costly, {}
    if rng.random() < 0.8:
        own = draw_kind(rng, "cheap", rng.random() < 0.5)
        kind = rng.choice((own, own, rng.choice(costly.hops).kind))
        depth = rng.choice((1, 1, 1, 2))
        hops["cheap"] = tuple(Hop(f"cheap_{n}", kind) for n in range(depth))
    if costly.fan and rng.random() < 0.6:
        hops["direct"] = costly.hops
    for name, chain in hops.items():
        rate = 2 if name == "cheap" else min(2, mix.capacity / 8)
        timeout = rng.choice((3, 5)) if len(chain) == 1 else 5
        keys, dues = rng.choice((None, 10)), arrivals(rng, rate, mix.end)
        mix.beside.append(Flow(name, chain, timeout, keys, dues))


def add_chore(rng, mix, way):
    own = draw_kind(rng, way, way != "timer" or rng.random() < 0.3)
    shared = mix.costly.hops[-1].kind
    is_shared = rng.random() < 0.25 and (shared.is_durable or way == "timer")
    kind, period = shared if is_shared else own, rng.choice((1, 2))
    rate = rng.choice((5, 12, 20) if kind.is_durable else (10, 30, 60))
    mix.chores.append(Chore(way, kind, way, rate * period, period))
