"""Draws programs with `run.each`, and with each form of cleanup on each path that leads to it."""

from __future__ import annotations

from dataclasses import replace
from random import Random

from .draw import Place, Trees, with_faults
from .programs import MAX_ITEMS, Node, Program, label_of

BLOCKS = {
    "each": 5, "cleanup": 8, "attempt": 2, "timeout": 2, "group": 2, "gather": 3, "race": 2,
    "first": 1, "beside": 2, "child": 2, "sequence": 1, "choice": 1,
}  # fmt: skip

STYLES = ("", "", "aexit", "except", "bare except")

EXITS = {"step": 8, "update": 2, "sleep": 1, "timeout": 1}
WIDE_EXITS = ("group", "gather", "each")
"""They come last in a cleanup, since the end of a nursery raises a cancellation again."""


def draw_fanouts(seed):
    """Return a program without faults. Of three seeds, one has `undo=True`."""
    rng = Random(f"{seed}/drawn fanouts")
    return Program(
        seed,
        Fanouts(rng, has_undos=seed % 3 == 0).roots(),
        loop=("trio", "asyncio")[seed % 2],
        hosts=rng.choice([1, 1, 2, 3]),
        latency=rng.choice([0, 0.002, 0.002, 0.02]),
        grace=rng.choice([0, 0, 3]),
        parks=rng.random() < 0.7,
        restarts=rng.random() < 0.3,
    )


class Fanouts(Trees):
    blocks = BLOCKS

    def __init__(self, rng, *, has_undos):
        super().__init__(rng, has_undos=has_undos)
        self.kinds = ["saga", "undo"] if has_undos else ["saga"]
        self.queues = self.finals = 0
        self.limits /= 2

    def roots(self):
        id_, kind = next(self.ids), self.kinds[-1]
        place = Place(kind, 1, self.rng.choice([0.02, 0.1, 0.2]))
        form = self.rng.choice(["each", "each", "gather", "group", "race", "beside"])
        main = self.block(next(self.ids), form, place, 3)
        if self.chance(0.4):
            main = self.new("attempt", main)
        parts = [self.node(place, self.rng.randrange(2)), main]
        if self.chance(0.5):  # it is parked, and replays all
            parts.append(self.new("sleep", seconds=6))
        return (Node(id_, "child", tuple(parts), kind=kind),)

    def child(self, id_, outer, depth):
        kind = self.rng.choice(self.kinds)
        place = Place(kind, outer.generation + 1, outer.risk / 2, fan=outer.fan)
        parts = (self.node(place, depth - 1),)
        return Node(id_, "child", parts, kind=kind, **self.undo(outer))

    def block(self, id_, form, place, depth):
        if form == "each" and place.fan <= MAX_ITEMS:
            return self.each(id_, place, depth)
        if form in ("each", "cleanup"):
            return self.cleanup(id_, place, depth)
        node = super().block(id_, form, place, depth)
        if form in ("group", "gather", "race", "first", "beside") and self.chance(0.6):
            guarded = self.cleanup(next(self.ids), place, depth - 1)
            return replace(node, parts=(guarded, *node.parts[1:]))
        return node

    def each(self, id_, place, depth):
        rng = self.rng
        items = rng.choice([0, 1, 3, 4, 5, MAX_ITEMS] if place.fan == 1 else [2, 3])
        # A step in an item can have no undo.
        place = place._replace(kind="saga", fan=place.fan * max(items, 1))
        parts = [self.node(place, depth - 1)]
        if self.chance(0.5):
            parts.insert(rng.randrange(2), self.new("update"))
        if self.chance(0.2):
            parts.insert(rng.randrange(2), self.new("sleep", seconds=3))
        if self.chance(0.5):  # one item fails, or takes longer than the others
            trouble = rng.choice(["refuses", "refuses", "down"])
            odd = rng.randrange(max(items, 1))
            parts.append(self.new("step", seconds=0.3, trouble=trouble, only_item=odd))
        if self.chance(0.2):
            parts.append(self.new("post"))
        return Node(
            id_, "each", tuple(parts), items=items, window=rng.choice([1, 2, 3])
        )

    def cleanup(self, id_, place, depth):
        rng = self.rng
        body = [self.node(place, rng.choice([0, depth - 1]))]
        if self.chance(0.5):
            body.insert(0, self.step(next(self.ids), place._replace(risk=0)))
        exits = [self.exit(self.pick(EXITS)) for _ in range(rng.choice([1, 2]))]
        if self.chance(0.15):
            exits[-1] = self.exit(rng.choice(WIDE_EXITS))
        exits = [replace(part, is_exit=True) for part in exits]
        return Node(id_, "cleanup", (*body, *exits), style=rng.choice(STYLES))

    def exit(self, form):
        rng = self.rng
        if form == "step":
            trouble = rng.choice(["", "", "", "", "flaky", "loses"])
            return self.new(form, seconds=rng.choice([0, 0.3, 1, 2]), trouble=trouble)
        if form == "each":
            return self.new(form, self.exit("step"), items=3, window=2)
        if form in WIDE_EXITS:
            return self.new(form, self.exit("step"), self.exit("step"))
        if form == "timeout":
            return self.new(form, self.exit("step"), seconds=rng.choice([0.5, 5]))
        return self.new(form, seconds=rng.choice([0.5, 3]) * (form == "sleep"))


def with_spread_faults(program, journal):
    """Return the program with faults, which may come in any item."""
    rng, faults = Random(f"{program.seed}/spread"), []
    for fault in with_faults(program, journal).faults:
        entries = journal.all(fault.event)
        times = len({e.name for e in entries if label_of(e.name) == fault.label})
        kind = "tasks cancel" if fault.kind == "operator" else fault.kind
        faults.append(replace(fault, kind=kind, skips=int(rng.random() * times)))
    return replace(program, faults=tuple(faults))
