"""Draws *orders*: sagas that reserve, pass a point of no return, and go on.

Each seed has one of the `THEMES`, and a little of the others. `ledger.py` judges the orders.
The last theme puts the same features anywhere into the trees of `draw.py`.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from .draw import SECONDS, Place, Trees, with_faults
from .programs import Fault, Program, label_of
from .signatures import ADDITIONS, FIRST, MENDED, REMOVALS, SWAPS, Release

THEMES = ("finals", "races", "deploys", "lines", "trees")

LINES = "abc"


def theme_of(seed):
    return THEMES[seed % len(THEMES)]


def draw_orders(seed):
    """Return a program without faults."""
    rng, theme = Random(f"{seed}/orders"), theme_of(seed)
    trees = MixedTrees(rng) if theme == "trees" else Orders(rng, theme)
    has_deploy = theme == "deploys" or rng.random() < 0.15
    return Program(
        seed,
        trees.roots(),
        loop=("trio", "asyncio")[seed % 2],
        hosts=rng.choice([1, 1, 2]),
        latency=rng.choice([0.01, 0.02] if theme == "races" else [0, 0.002, 0.02]),
        grace=rng.choice([0, 0, 3]),
        parks=rng.random() < 0.7,
        restarts=rng.random() < 0.2,
        releases=(Release(FIRST, FIRST), *(_changes(rng) if has_deploy else ())),
    )


def _changes(rng):
    """Return the releases after the first."""
    changes = [rng.choice([*SWAPS, SWAPS[0], *ADDITIONS, *REMOVALS]) for _ in range(2)]
    sagas, steps = changes
    changed = Release(
        *rng.choice([changes, [sagas] * 2, [sagas, FIRST], [FIRST, steps]])
    )
    if {*changed} & {*REMOVALS}:
        return changed, Release(MENDED, MENDED)
    if not {*changed} & {*ADDITIONS} and rng.random() < 0.5:
        return changed, Release(FIRST, FIRST)
    return (changed,)


class Orders(Trees):
    def __init__(self, rng, theme):
        super().__init__(rng, has_undos=True)
        self.theme, self.finals, self.limits = theme, 0, 0
        self.lines = LINES[: rng.choice([2, 2, 3])] if theme == "lines" else ""

    def saga(self, *parts, line="", **options):
        options = {"kind": "undo", "queue": bool(line), "line": line} | options
        return self.new("child", *parts, **options)

    def roots(self):
        lines = [""] * (2 if self.theme == "races" else 3)
        if self.lines:  # a further order may wait in one of them
            lines = [*self.lines, *self.rng.sample(self.lines, self.chance(0.5))]
        return tuple(map(self.order, lines))

    def order(self, line):
        parts = [self.reservation() for _ in range(self.rng.choice([1, 1, 2]))]
        if self.theme == "races":
            parts += self.races()
        if line:
            parts.append(self.payment(line))
        if self.chance(0.7 if self.theme == "deploys" else 0.2):
            parts.append(self.new("sleep", seconds=6))
        if self.chance({"finals": 1, "races": 0.5}.get(self.theme, 0.3)):
            parts += self.fulfilment()
        if self.chance(0.5 if self.theme == "deploys" else 0.2):
            parts.append(self.effect(risk=0.7))
        return self.saga(*parts, line=line)

    def effect(self, risk=0.04, **options):
        """Return a step, by default with an undo. None of its tries takes long."""
        step = self.step(next(self.ids), Place("undo", risk=risk))
        if "hangs" in (step.trouble, step.undo_trouble):
            step = replace(step, timeout=2.5)
        if not options.setdefault("undo", not options.get("final")):
            step = replace(step, undo_trouble="")
        return replace(step, **options)

    def within(self, *parts, chance):
        """Return the parts, perhaps in a `run.timeout` that fails the saga."""
        if not self.chance(chance):
            return [*parts]
        options = {"seconds": self.rng.choice([1, 2, 5]), "is_dated": self.chance(0.5)}
        return [self.new("timeout", *parts, raises=True, **options)]

    def reservation(self):
        children = 6 if self.theme == "deploys" else 1
        form = self.pick({"step": 6, "group": 1, "race": 1, "child": children})
        if form == "step":
            return self.effect()
        if form == "race":
            return self.race()
        if form == "group":
            return self.new(form, self.effect(), self.effect())
        waits = [self.new("sleep", seconds=3)] * self.chance(0.5)
        return self.saga(*waits, self.effect(), undo=True)

    def race(self):
        """Return a race whose steps end within about one commit."""
        first = self.rng.choice([0.3, 0.31, 0.32])
        seconds = first, round(first + self.rng.choice([0, 0, 0.004, 0.015, 0.03]), 3)
        steps = [self.new("step", seconds=each, undo=True) for each in seconds]
        return self.new(self.rng.choice(["race", "first"]), *steps)

    def races(self):
        """Return several races at once, and perhaps one more."""
        races = [self.race() for _ in range(self.rng.choice([3, 6]))]
        together = self.new(self.rng.choice(["group", "gather"]), *races)
        return [together, self.race()] if self.chance(0.6) else [together]

    def payment(self, line, depth=0):
        """Return a child in a line, mostly in the next. So the lines await each other."""
        following = self.lines[(self.lines.index(line) + 1) % len(self.lines)]
        to = following if self.chance(0.8) else self.rng.choice(self.lines)
        parts = [self.effect()]
        if not depth and self.chance(0.2):
            parts.append(self.payment(to, depth + 1))
        child = self.saga(*parts, line=to, undo=True)
        if self.chance(0.2):
            child = self.saga(child, undo=True)
        if not depth and self.chance(0.2):
            child = replace(child, undo=False, final=True)
        return self.within(child, chance=0.2)[0]

    def fulfilment(self):
        """Return the point of no return, and what follows it."""
        ship = self.effect(0.2, final=True, seconds=self.rng.choice(SECONDS[3:]))
        parts = [ship, *self.followers()]
        own = 20 if self.theme == "races" else 3
        way = self.pick(
            {"own": own, "final": 5, "not final": 1, "unsaid": 1, "undo": 1}
        )
        if way == "own":
            return self.within(*parts, chance=0.3)
        options = {
            "final": {"final": True},
            "not final": {"final": False},
            "undo": {"undo": True},
        }.get(way, {})
        packing = [self.effect()] * self.chance(0.3)
        child = self.saga(*packing, *parts, **options)
        if way == "final" and self.chance(0.2):  # any saga or task can be final
            steps = (self.effect(0.1, undo=False) for _ in range(2))
            child = self.saga(
                *steps, final=True, kind=self.rng.choice(["saga", "task"])
            )
        followers = self.followers() if way == "final" and self.chance(0.4) else []
        return self.within(child, *followers, chance=0.3)

    def followers(self):
        form = self.pick({"": 3, "step": 4, "update": 1, "wait": 2, "undo": 1})
        if form in ("", "update"):
            return [self.new(form)] if form else []
        waits = [self.new("sleep")] * (form == "wait")
        return [*waits, self.effect(0.1, undo=form == "undo")]


class MixedTrees(Trees):
    """Trees with final children, lines that any run can join, and late failures of groups."""

    def __init__(self, rng):
        super().__init__(rng, has_undos=rng.random() < 0.8)
        self.queues = rng.choice([0, 0.7])
        if self.queues:  # only runs of one kind share a line
            sagas = [kind for kind in self.root_kinds if kind != "task"]
            self.kinds = self.root_kinds = [rng.choice(sagas)]

    def roots(self):
        return tuple(self.child(next(self.ids), Place(), 2) for _ in range(2))

    def child(self, id_, outer, depth):
        child = super().child(id_, outer, depth)
        if child.queue:
            child = replace(child, line=self.rng.choice(LINES[:2]))
        if outer.kind == "undo" and self.chance(0.6):
            final = self.chance(0.8)
            child = replace(child, final=final, undo=False, undo_trouble="")
        return child

    def node(self, place, depth):
        if place.generation == 1 and self.chance(0.2):
            return self.child(next(self.ids), place, min(depth, 1))
        if depth and self.chance(0.15):
            return self.late_failure(place)
        return super().node(place, depth)

    def late_failure(self, place):
        """Return a `run.timeout` whose deadline may come while a failing group in it ends."""
        seconds = self.rng.choice([0.5, 0.99, 1])
        failing = self.new("step", seconds=seconds, trouble="refuses")
        slow = self.new("step", seconds=2, **self.undo(place))
        block = self.new("attempt", self.new("group", failing, slow))
        if self.chance(0.3):
            block = self.new("group", block, self.node(place, 0))
        return self.new("timeout", block, self.node(place, 0), seconds=1, is_dated=True)


def with_aimed_faults(program, journal):
    """Add to the usual faults a deploy, and cancels that meet it or a final step."""
    rng = Random(f"{program.seed}/faults of orders")
    faults = [*with_faults(program, journal).faults[: rng.choice([0, 1, 2, 4])]]
    acted = [entry.name for entry in journal.all("acted")]
    label = label_of(rng.choice(acted)) if acted else ""
    if program.releases[1:]:
        faults.append(Fault("deploy", "acted", label, seconds=rng.choice([0.1, 1])))
    for root in program.roots:
        names = [
            name for name in acted if program.runs_around(name)[-1] == str(root.id)
        ]
        finals = [name for name in names if program.node(name).final]
        if finals and rng.random() < 0.7:
            event = rng.choice(["reached", "began", "acted", "ended"])
            delay = round(rng.choice([0, 2, 20]) * program.latency * rng.random(), 4)
            faults.append(Fault("cancel", event, label_of(finals[0]), delay, up=3))
        elif names and program.releases[1:] and rng.random() < 0.5:
            delay = rng.choice([1, 3, 5])
            faults.append(Fault("cancel", "acted", label_of(names[0]), delay, up=3))
    return replace(program, faults=tuple(faults))
