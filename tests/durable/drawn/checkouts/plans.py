"""Draws a plan from a seed: the sagas of some orders, callers, a meter, and faults.

The programs of the folder above vary how a saga branches. These vary what it sends, passes,
raises and cleans up. Each order is a list of parts:

| form | what the saga does | variants |
|---|---|---|
| charge | runs a step that reads its `message_id` | how the function is written, or a child |
| send | sends to the order's wallet outside of steps | a post, a call, a rejected call, a read |
| decline | catches a step's rejection | through how many handlers it has come |
| pack | passes a record and a constant to a step | whether the step returns the changed record |
| stamp | runs a step whose undo gets the present time | where that time is |
| ship | awaits a final child that takes `**options` | |
| nap | sleeps, and may be parked meanwhile | |
| rent | runs further parts, and then cleans up | `finally` or `async with` |
| both | runs further parts at once | |
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import count
from random import Random
from typing import NamedTuple

VARIANTS = {
    "charge": ("annotated", "unannotated", "partial", "lambda", "child"),
    "send": ("post", "post", "call", "call", "rejected", "read"),
    "decline": (0, 1, 2),
    "pack": ("returns",),
    "stamp": ("record", "list"),
    "nap": ("",),
    "rent": ("finally", "with"),
    "both": ("",),
}

FORMS = {
    "charge": 4, "send": 5, "decline": 2, "pack": 1, "stamp": 3, "nap": 2, "rent": 3, "both": 1,
}  # fmt: skip

FAULTS = {"crash": 4, "stop": 4, "outage": 1, "lost answers": 1}

SECONDS = (0, 0.3, 1, 2)
"""Each step is shorter than the default `grace`."""

PERIOD, PERIODS = 2, 10
"""The meter's reminder has these seconds, and ends after so many periods."""


class Part(NamedTuple):
    name: str
    form: str
    variant: object = ""
    seconds: float = 0
    parts: tuple[Part, ...] = ()
    is_renamed: bool = False
    """Whether a deploy gives its step another name."""

    def walk(self):
        yield self
        for part in self.parts:
            yield from part.walk()

    @property
    def tag(self):
        """What a send carries. All posts are equal, so only their number tells them apart."""
        return "bonus" if self.variant == "post" else self.name

    @property
    def spot(self):
        """The event of the journal that is in the middle of this part."""
        events = {"send": "sent", "nap": "reached", "both": "reached"}
        return events.get(self.form, "acted"), self.name


class Order(NamedTuple):
    key: str
    parts: tuple[Part, ...]
    undoes: bool = False
    refuses: bool = False
    """Whether the saga raises `Rejected` after its last part."""

    def walk(self):
        return [one for part in self.parts for one in part.walk()]


class Caller(NamedTuple):
    """It posts a task to a payroll, does something else, and then awaits `result`."""

    name: str
    payroll: str
    begins: float
    seconds: float
    pause: float
    has_key: bool


class Fault(NamedTuple):
    """It begins `delay` seconds after the first entry with its event and name."""

    kind: str
    event: str
    name: str
    delay: float = 0
    seconds: float = 0


@dataclass(frozen=True)
class Plan:
    seed: int
    orders: tuple[Order, ...]
    callers: tuple[Caller, ...]
    failing_bills: tuple[int, ...]
    """The numbers of the reminder's tries that fail after they have billed."""
    faults: tuple[Fault, ...]
    loop: str
    hosts: int
    latency: float
    parks: bool
    restarts: bool

    def text(self):
        lines = [f"{name}: {value}" for name, value in vars(self).items()]
        for order in self.orders:
            lines.append(f"{order._replace(parts=())}")
            lines += (f"  {line}" for part in order.parts for line in _lines_of(part))
        return "\n".join(line for line in lines if not line.startswith("orders"))


def _lines_of(part):
    mark = "renamed" if part.is_renamed else ""
    yield f"{part.name} {part.form} {part.variant} {part.seconds} s {mark}"
    yield from (f"  {line}" for inner in part.parts for line in _lines_of(inner))


def draw(seed):
    rng = Random(f"{seed}/checkouts")
    orders = tuple(_Orders(rng, key).draw() for key in "abc")
    callers = tuple(_caller(rng, f"caller {number}") for number in range(4))
    return Plan(
        seed,
        orders,
        callers,
        failing_bills=tuple(rng.sample(range(1, 8), rng.choice([0, 1, 3]))),
        faults=tuple(_faults(rng, orders, callers)),
        loop=("trio", "asyncio")[seed % 2],
        hosts=rng.choice([1, 1, 2]),
        latency=rng.choice([0, 0.002, 0.02]),
        parks=rng.random() < 0.7,
        restarts=rng.random() < 0.3,
    )


class _Orders:
    def __init__(self, rng, key):
        self.rng, self.key, self.numbers = rng, key, count(1)
        self.undoes = rng.random() < 0.5
        self.renames = rng.random() < 0.25

    def draw(self):
        rng = self.rng
        parts = [self.part(2) for _ in range(rng.choice([3, 4, 5]))]
        refuses = rng.random() < 0.4
        if self.undoes and not refuses and rng.random() < 0.6:
            parts.append(Part(self.new_name(), "ship", seconds=rng.choice([1, 6])))
        elif not self.renames and rng.random() < 0.15:
            parts.append(Part(self.new_name(), "pack", "keeps"))
        elif self.renames:
            parts.append(Part(self.new_name(), "nap", seconds=6))
        return Order(self.key, tuple(parts), self.undoes, refuses)

    def new_name(self):
        return f"{self.key}{next(self.numbers)}"

    def part(self, depth, *, is_branch=False):
        rng, name = self.rng, self.new_name()
        forms = dict(FORMS)
        if not depth:
            del forms["rent"], forms["both"]
        if not self.undoes:
            del forms["stamp"]
        (form,) = rng.choices([*forms], [*forms.values()])
        variant = rng.choice(VARIANTS[form])
        inner = ()
        if form in ("rent", "both"):
            is_branch = is_branch or form == "both"
            inner = tuple(self.part(depth - 1, is_branch=is_branch) for _ in range(2))
        # The manual says that no renamed lambda or branch is noticed.
        is_compared = form == "charge" and variant != "lambda" and not is_branch
        seconds = 6 if form == "nap" else rng.choice(SECONDS)
        return Part(name, form, variant, seconds, inner, self.renames and is_compared)


def _caller(rng, name):
    return Caller(
        name,
        payroll=rng.choice("pppq"),
        begins=rng.choice([0, 0, 1, 3, 6]),
        seconds=rng.choice([0, 0.5, 4]),
        pause=rng.choice([0, 0, 2, 8]),
        has_key=rng.random() < 0.3,
    )


def _faults(rng, orders, callers):
    def fault(kind, spots):
        delay = rng.choice([0, 0, 0.003, 0.03, 0.2, 3]) * rng.random()
        seconds = rng.choice([0.1, 1, 8])
        return Fault(kind, *rng.choice(spots), round(delay, 4), seconds)

    parts = [part for order in orders for part in order.walk()]
    spots = [part.spot for part in parts]
    spots += [part.spot for part in parts if part.form == "stamp"] * 2
    spots += [("posted", caller.name) for caller in callers[:2]]
    spots += [("billed", str(number)) for number in (1, 2, 4)]
    for order in orders:
        if renamed := [("got", p.name) for p in order.walk() if p.is_renamed]:
            yield fault("deploy", renamed)
        elif (
            rng.random() < 0.5
        ):  # a cancelled saga that cannot be replayed skips its cleanup
            rents = [part for part in order.walk() if part.form in ("rent", "ship")]
            inner = [part for rent in rents for part in rent.walk()]
            releases = [("acted", f"{p.name} release") for p in rents if p.parts]
            yield fault("cancel", [p.spot for p in inner or order.walk()] + releases)
            spots += [("cancelled", order.key), *releases] * 2
    kinds = rng.choices([*FAULTS], [*FAULTS.values()], k=rng.choice([1, 2, 3, 4]))
    for number, kind in enumerate(kinds):
        # A third death would make each task a suspect, for minutes.
        is_third = kind == "crash" and kinds[:number].count(kind) >= 2
        yield fault("stop" if is_third else kind, spots)
