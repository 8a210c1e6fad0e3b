"""Schedules in which the two sides of a partition remove each other's members."""

from __future__ import annotations

from dataclasses import replace

from .membership_judge import AgreementJudge
from .membership_world import NAMES, RealNode, Weather, World
from .promise_judge import ONE_AT_A_TIME, SPLIT


class SplitWorld(World):
    """One ring splits, heals, and is united again, with lost and late messages.

    The `kept` side removes all of the `cut` side, by command or as dead. The `cut` side
    removes any number of the others. If it removes none, it is merely stale, and has also
    missed the removal of the dead member `GHOST`.
    """

    GHOST = "f"

    def __init__(self, seed, make=RealNode):
        weather = Weather.foul(seed)
        names = NAMES[: max(3, len(weather.names))]
        weather = replace(weather, names=names, wipe=False)
        super().__init__(seed, make, weather, AgreementJudge)

    def run(self):
        names = self.rng.sample(self.weather.names, len(self.nodes))
        at = self.rng.randrange(2, len(names))
        kept, cut = names[:at], names[at:]
        victims = self.rng.sample(kept, self.rng.choice((at, self.rng.randrange(at))))
        ghosts = [] if victims else [self.GHOST]
        for name in [*self.weather.names, *ghosts]:
            self.nodes["a"].insert(name)
        self.calm_down()
        self.cut = set(cut)
        self.remove(kept, cut + ghosts)
        self.remove(cut, victims)
        self.cut = set()
        self.log("heal")
        if 0 < len(victims) < at or self.rng.random() < 0.7:  # else reunite at once
            self.stir()
            self.calm_down()
            self.expect(kept, f"{SPLIT}: after the heal")
        self.wire.clear()
        self.reunite(kept, cut)
        if any(self.nodes[name].departures for name in kept):
            self.faults.append(f"{SPLIT}: one of {kept} was out of the ring")
        self.judge.judge_pairs()
        return self

    def remove(self, side, names):
        """Let a side remove nodes and agree; its messages to the other side wait."""
        for name in names:
            node = self.nodes[self.rng.choice(side)]
            kind = self.rng.choice(("remove", "remove", "remove_dead"))
            self.log(f"{node.name}.{kind}({name})")
            node.do(getattr(node.membership, kind)(name))
        late = [m for m in self.wire if (m[0] in self.cut) != (m[1] in self.cut)]
        for one in side:
            for other in side:
                self.nodes[one].greet(other)
                self.drain()
        self.wire = late if self.rng.random() < 0.5 else []

    def stir(self):
        """Deliver messages as the weather lets them through, and restart nodes."""
        for _ in range(self.weather.steps):
            node, roll = self.rng.choice(self.up()), self.rng.random()
            if roll < 0.1 and self.weather.crash:
                self.restart(node.name, wiped=False)
            elif roll < 0.8 and self.wire:
                self.deliver()
            else:
                self.gossip(node)

    def reunite(self, kept, cut):
        """Bring a node back by `insert`, or its whole ring by `meet` from either side."""
        one, other = (self.nodes[self.rng.choice(side)] for side in (kept, cut))
        kind, back = self.rng.choice(("meet", "meet", "insert")), {other.name}
        if kind == "meet" and other.lists().isdisjoint(kept):
            back = other.lists()
            one, other = self.rng.sample((one, other), 2)
        self.log(f"{one.name}.{kind}({other.name})")
        getattr(one, kind)(other.name)
        self.drain()
        self.stir()
        self.calm_down()
        self.expect(
            {*kept, *back},
            f"{SPLIT if kind == 'meet' else ONE_AT_A_TIME}: after the {kind}",
        )

    def expect(self, ring, when):
        for name in sorted(ring):
            if (listed := self.nodes[name].lists()) != set(ring):
                self.faults.append(f"{when} {name} lists {sorted(listed)}")
