"""Random histories for the model of the ring.

    .venv/bin/python -m tests.property.promise_histories 0 10000

plays each family of histories with these seeds, and prints those that fail.
"""

from __future__ import annotations

import sys
from random import Random

from tests.promises import STRICT

from .promise_judge import NOBODY_LOST, ONE_AT_A_TIME, SPLIT, Command, letters
from .promise_world import World

NAMES = "abcde"

SAFE = "find", "leave", "remove", "remove_dead", "restart", "update"
"""The commands that no limit lets undo each other."""


class History:
    """Six rounds of random commands; the nodes become quiet after each.

    With an even seed, up to four commands overlap. With an odd one, they come one at a
    time, in partitions and while a node is down.
    """

    repeat, reorder = 0.0, False

    def __init__(self, seed):
        self.rng = rng = Random(f"history {seed}")
        self.names = names = NAMES[: rng.randint(3, 5)]
        labels = {name: rng.choice((0, 0, 0, 1, 1, 2)) for name in names}
        rings = [letters(n for n in names if labels[n] == ring) for ring in range(3)]
        self.world = World([*filter(None, rings)], seed)
        self.loss = rng.choice((0.0, 0.0, 0.3))
        self.round = self._one_at_a_time if seed % 2 else self._overlapping

    def play(self):
        for _ in range(6):
            if not self.world.faults:
                self.round()
        return self.world

    def _overlapping(self):
        kinds = self.rng.choice((None, ("meet", "find"), SAFE, SAFE))
        for _ in range(self.rng.randint(1, 4)):
            self._run(self._draw(self.world.choices() + self.world.updates(), kinds))
        self.world.settle()

    def _one_at_a_time(self):
        (self._outage if self.rng.random() < 0.2 else self._partition)()

    def _partition(self):
        world, rng = self.world, self.rng
        self._cut(n for n in self.names if rng.random() < 0.4)
        kind, by, names = self._draw(world.choices() + world.updates())
        others = world.nodes[by].membership.others
        beyond = letters(n for n in others if (n in world.cut) != (by in world.cut))
        if kind == "remove" and beyond and rng.random() < 0.5:
            names = beyond
        self._run(Command(kind, by, names))
        if rng.random() < 0.5:  # the links have given up
            world.links = {pair: world.links[pair] for pair in world.open_links()}
        world.cut = frozenset()
        world.story.append("heal")
        self._stir()
        world.settle()

    def _cut(self, side):
        world = self.world
        world.cut = frozenset(side)
        world.found_cut = world.cut if self.rng.random() < 0.7 else frozenset()
        world.story.append(
            f"cut {letters(world.cut)}, found {letters(world.found_cut)}"
        )

    def _outage(self):
        """Let a node miss some commands, and return with its old state file."""
        world, name = self.world, self.rng.choice(self.names)
        world.run(Command("stop", name, name))
        world.settle()
        for _ in range(self.rng.randint(1, 3)):
            listing = [
                n for n, it in world.nodes.items() if it.membership.is_member(name)
            ]
            removals = [Command("remove", by, name) for by in listing]
            choices = [c for c in world.choices() if c.kind != "find"]
            choices = [c for c in choices if not world.is_early(c)]
            self._run(self._draw(choices + removals))
            world.settle()
        self._run(Command("start", name, name))
        world.settle()

    def _draw(self, choices, kinds=None):
        choices = [c for c in choices if kinds is None or c.kind in kinds]
        kind = self.rng.choice(sorted({c.kind for c in choices}))
        return self.rng.choice([c for c in choices if c.kind == kind])

    def _run(self, command):
        self.world.run(command)
        self._stir()

    def _expect_no_departure(self, names):
        for name in names:
            if self.world.nodes[name].departures:
                self.world.faults.append(f"{NOBODY_LOST}: {name} was out of its ring")

    def _draw_links(self):
        self.loss, self.repeat = self.rng.choices((0.0, 0.1, 0.3), k=2)
        self.reorder = self.rng.random() < 0.6

    def _stir(self):
        world, rng = self.world, self.rng
        for _ in range(rng.choice((0, 1, 3, 8))):
            if (links := world.open_links()) and rng.random() < 0.85:
                pair = rng.choice(links)
                at = rng.randrange(len(world.links[pair])) if self.reorder else 0
                lose, repeat = rng.random() < self.loss, rng.random() < self.repeat
                world.deliver(pair, at, lose=lose, repeat=repeat)
            else:
                world.gossip(rng.choice([*world.nodes]))


class Meetings(History):
    """Lone nodes meet at once, and end in one ring that nobody leaves on the way."""

    def __init__(self, seed):
        self.rng, self.loss = Random(f"meetings {seed}"), 0.0
        self.world = World([*NAMES[: self.rng.randint(2, 5)]], seed)

    def play(self):
        world = self.world
        for _ in range(self.rng.randint(2, 12)):
            if meetings := [c for c in world.choices() if c.kind == "meet"]:
                self._run(self.rng.choice(meetings))
        world.settle()
        self._expect_no_departure(world.nodes)
        return world


class Storm(History):
    """Many commands overlap beyond all limits, and the nodes still come to agree.

    Links lose, repeat and reorder messages, and partitions come and go. Nodes crash, are
    named while they are down, and return with or without their state file, or never.
    """

    KINDS = "insert", "insert", "meet", "meet", "find", "remove", "leave", "update"

    def __init__(self, seed):
        self.rng = rng = Random(f"storm {seed}")
        self.names = NAMES[: rng.randint(2, 5)]
        self.world = World([*self.names], seed, wild=True)
        self._draw_links()
        self.faults = [it for it in ("stop", "wipe", "cut") if rng.random() < 0.5]

    def play(self):
        world, rng = self.world, self.rng
        for _ in range(rng.choice((5, 10, 20))):
            if self.faults and rng.random() < 0.4:
                self._disturb(rng.choice(self.faults), rng.choice(self.names))
            by = rng.choice([*world.nodes])
            kind, name = rng.choice(self.KINDS), rng.choice(self.names)
            if kind != "update" or name in world.nodes[by].ring:
                self._run(Command(kind, by, by if kind == "leave" else name))
        for name in [*world.stopped]:
            if rng.random() < 0.7:
                world.run(Command("start", name, name))
        world.settle()
        return world

    def _disturb(self, fault, name):
        world = self.world
        if fault == "cut":
            self._cut(n for n in self.names if self.rng.random() < 0.4)
        elif name in world.stopped:
            world.run(Command("wipe" if fault == "wipe" else "start", name, name))
        elif len(world.nodes) > 1:
            world.run(Command("stop", name, name))


class Split(History):
    """One ring splits, heals, and is united again.

    The `kept` side removes all of the other, which removes any number of `kept`. If that is
    none, it is merely stale, and has also missed the removal of the dead member f.
    docs/reference/ring.md has the outcomes, under "Removals during a partition".
    """

    def __init__(self, seed):
        self.rng = rng = Random(f"split {seed}")
        names = rng.sample(NAMES, rng.randint(3, 5))
        at = rng.randrange(2, len(names))
        self.kept, self.rest = names[:at], names[at:]
        self.victims = rng.sample(self.kept, rng.choice((at, rng.randrange(at))))
        self.world = World([letters(names)], seed, wild=True)
        self._draw_links()

    def play(self):
        world, rng, kept = self.world, self.rng, self.kept
        ghosts = [] if self.victims else ["f"]
        if ghosts:
            world.play(f"{kept[0]}.insert(f) settle()")
        self._cut(self.rest)
        self._remove(kept, self.rest + ghosts)
        self._remove(self.rest, self.victims)
        world.cut = frozenset()
        world.story.append("heal")
        if 0 < len(self.victims) < len(kept) or rng.random() < 0.7:
            self._calm_down(set(kept), SPLIT)
        world.links = {}
        self._reunite(rng.choice(kept), rng.choice(self.rest))
        self._expect_no_departure(kept)
        return world

    def _remove(self, side, names):
        """Let a side remove nodes and agree; its messages to the other side may wait."""
        world = self.world
        for name in names:
            kind = (
                "remove_dead" if name == "f" and self.rng.random() < 0.5 else "remove"
            )
            world.run(Command(kind, self.rng.choice(side), name))
        for name in side * 2:
            world.drain()
            world.gossip(name)
        world.drain()
        if self.rng.random() < 0.5:
            world.links = {}

    def _reunite(self, one, other):
        """Bring a node back by `insert`, or its whole ring by `meet` from either side."""
        kind, back = self.rng.choice(("meet", "meet", "insert")), {other}
        ring = set(self.world.nodes[other].ring)
        if kind == "meet" and ring.isdisjoint(self.kept):
            back = ring
            one, other = self.rng.sample((one, other), 2)
        if kind == "insert" and ring != {other} and not STRICT:
            return  # limit: the insert overlaps with the removal
        self.world.run(Command(kind, one, other))
        self.world.drain()
        self._calm_down({*self.kept, *back}, SPLIT if kind == "meet" else ONE_AT_A_TIME)

    def _calm_down(self, ring, promise):
        world = self.world
        for name in self.rng.choices([*world.nodes], k=6):
            if self.rng.random() < 0.2:
                world.run(Command("restart", name, name))
            self._stir()
        world.settle()
        for name in sorted(ring):
            if set(world.nodes[name].ring) != ring:
                world.faults.append(f"{promise}: {name} does not list {letters(ring)}")


FAMILIES = History, Meetings, Storm, Split


def main(first, end):
    """Play the random histories of a range of seeds; return whether one has failed."""
    failed = 0
    for seed in range(int(first), int(end)):
        for family in FAMILIES:
            if (world := family(seed).play()).faults:
                failed += 1
                sys.stdout.write(f"{family.__name__}({seed})\n{world.report()}\n\n")
    sys.stdout.write(f"{failed} histories have failed\n")
    return failed > 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
