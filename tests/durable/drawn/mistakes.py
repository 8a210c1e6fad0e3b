"""Draws orders with the mistakes and deploys that a rule must stop, and with their correct forms.

Each seed has one of the `THEMES`. `on_call.py` corrects what is stopped, so each order still ends.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from .draw import with_faults
from .orders import Orders, with_aimed_faults
from .programs import Fault, Program, label_of
from .signatures import FIRST, MENDED, PRICED, REPLACEMENTS, SWAPS, Release

THEMES = ("arguments", "parameters", "undos", "tails", "deletions", "cycles", "timers")


def draw_mistakes(seed):
    """Return a program without faults."""
    rng, theme = Random(f"{seed}/mistakes"), THEMES[seed % len(THEMES)]
    return Program(
        seed,
        getattr(Mistakes(rng, "lines" if theme == "cycles" else ""), theme)(),
        loop=("trio", "asyncio")[seed % 2],
        hosts=rng.choice([1, 1, 1, 2]),
        latency=rng.choice([0, 0.002, 0.02]),
        grace=rng.choice([0, 0, 3]),
        parks=theme == "timers" or rng.random() < 0.7,
        restarts=rng.random() < 0.2,
        releases=_releases(rng, theme),
        is_reentrant=False,
    )


def _releases(rng, theme):
    first = Release(FIRST, FIRST)
    if theme == "parameters":
        new = rng.choice([*REPLACEMENTS, SWAPS[1]])
        changed = Release(*rng.choice([(new, new), (new, FIRST), (FIRST, new)]))
        return first, changed, first if new in SWAPS else Release(MENDED, MENDED)
    if theme != "undos":
        return (first,)
    first = Release(FIRST, PRICED, price=7)
    dearer = first._replace(price=700)
    both = dearer._replace(undos="refund undo")
    return first, *rng.choice(
        [[dearer], [both], [dearer._replace(undos="refund"), both]]
    )


class Mistakes(Orders):
    """Has a method for each theme, which returns the roots."""

    def arguments(self):
        def changing(step):
            ways = {"record": 3, "list": not step.undo, "returned": not step.undo}
            return replace(step, changes=self.pick(ways))

        steps = [
            self.effect(0.2),
            self.effect(0.2, final=True),
            self.effect(0.2, undo=False),
        ]
        return (self.saga(*(changing(s) if self.chance(0.6) else s for s in steps)),)

    def parameters(self):
        child = self.saga(self.new("sleep", seconds=3), self.effect(), undo=True)
        wait = self.new("sleep", seconds=6)
        return (self.saga(self.effect(), child, wait, self.effect(0.7)),)

    def undos(self):
        slow = self.effect(0, seconds=2, trouble=self.rng.choice(["", "loses"]))
        wait = self.new("sleep", seconds=self.rng.choice([0, 6]))
        return (self.saga(self.effect(0), slow, wait, self.effect(0.9)),)

    def tails(self):
        def plain():
            return self.effect(0.05, undo=False)

        def final():
            return self.effect(0.05, final=True, seconds=1)

        def follower():
            return self.rng.choice([
                plain, plain, final, self.effect,
                lambda: self.new("update"),
                lambda: self.new("sleep"),
                lambda: self.saga(plain(), final=self.rng.choice([None, True, False])),
                lambda: self.within(plain(), chance=1)[0],
                lambda: self.new("group", plain(), self.new("sleep", seconds=1)),
            ])()  # fmt: skip

        def ending():
            parts = [final(), follower(), follower()]
            way = self.pick({"": 5, "branch": 1, "joined": 1, "child": 1})
            if way == "branch":
                return [self.new("group", self.new("sequence", *parts), self.effect())]
            if way == "joined":
                return [self.new("group", parts[0], self.effect()), *parts[1:]]
            return [self.saga(*parts)] if way else self.within(*parts, chance=0.3)

        return tuple(self.saga(self.effect(), *ending()) for _ in range(2))

    def deletions(self):
        waits = [self.new("sleep", seconds=1)] * self.chance(0.3)
        ship = [self.effect(final=True), self.effect(undo=False)] * self.chance(0.6)
        rest = self.new("sleep", seconds=3)
        return (self.saga(*waits, self.reservation(), *ship, rest),)

    def cycles(self):
        def order(line):
            first = self.rng.choice(
                [self.new("update"), self.effect(), self.new("sleep", seconds=1)]
            )
            return self.saga(first, self.payment(line), self.new("update"), line=line)

        return tuple(map(order, self.lines))

    def timers(self):
        return (
            self.saga(self.effect(), self.new("nap", seconds=60), self.effect(0.3)),
        )


def with_mistaken_faults(program, journal):
    """Add the faults of an order, or deletions."""
    if THEMES[program.seed % len(THEMES)] != "deletions":
        return with_aimed_faults(program, journal)
    rng = Random(f"{program.seed}/deletions")
    faults = [
        f for f in with_faults(program, journal).faults[:1] if f.kind != "operator"
    ]
    spots = [
        e for e in journal.entries if e.event in ("reached", "acted", "ended", "hook")
    ]
    for entry in rng.sample(spots, 2):
        kind = rng.choice(["delete", "cancel and delete"])
        faults.append(Fault(kind, entry.event, label_of(entry.name), up=3))
    return replace(program, faults=tuple(faults))
