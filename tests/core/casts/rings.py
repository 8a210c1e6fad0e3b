"""Draws programs for rings above `full_mesh`, and for hosts that outlive their removal.

Idle members fill the ring, so that a node hears only some of the others. A partition cuts
off only such a member. It has no casts and no entities, so it excuses no loss.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from tests.core.casts import endings
from tests.core.casts.deploys import draw_deploy
from tests.core.casts.draw import draw
from tests.core.casts.programs import CLIENT, Event, Source

FULL_MESH = 4

IDLE = tuple(f"m{n}" for n in range(7))


def draw_ring(seed):
    sketch = Sketch(Random(f"rings/{seed}"))
    return replace(sketch.pick(*THEMES)(sketch, seed), watches_members=True)


def in_a_partial_mesh(program):
    return replace(
        program,
        nodes=(*program.nodes, *IDLE),
        only_hosts=program.hosts,
        config=(*program.config, ("full_mesh", FULL_MESH)),
    )


class Sketch(endings.Sketch):
    def add_meters(self, seconds):
        """Add entities with values, and casts that reach them for that long."""
        self.hosts = self.pick(("b", "c"), ("a", "b", "c"))
        to = (self.add_sink("archive"),) if self.chance(0.3) else ()
        given = {"copies": self.pick(3, 8), "beats": self.chance(0.3), "to": to}
        self.add("meter", "", seconds=self.pick(0.0, 0.25), has_value=True, **given)
        via = self.pick("a", "b", CLIENT)
        self.sources.append(Source(via, "meter", int(2 * seconds), gap=0.5))

    # Themes

    def borrow_a_program(self, seed):
        """A program of another family runs in a partial mesh."""
        family = self.pick(draw, endings.draw_ending, draw_deploy)
        return in_a_partial_mesh(family(seed))

    def return_from_a_partition(self, seed):
        """A member is cut off until it takes others for dead, and then tells them so."""
        seconds = self.pick(8.0, 12.0, 25.0)
        self.events.append(Event("partition", self.pick(*IDLE), 0.5, seconds))
        self.add_meters(seconds + 10)
        return in_a_partial_mesh(self.program(seed))

    def outlive_a_removal(self, seed):
        """An operator removes c, which goes on running, and may restart and join again."""
        runs_on, after = self.pick(1.0, 8.0, 25.0), self.pick(1.0, 4.0)
        event = Event("remove", "c", after, self.pick(0.0, 3.0), removed="c")
        self.events.append(replace(event, runs_on=runs_on, rejoins=self.chance(0.7)))
        self.add_meters(after + runs_on + 8)
        program = self.program(seed)
        # Without a store, the removed host is a cluster of its own, with its own values.
        if program.store and self.chance(0.6):
            own = Source("c", "meter", 8, gap=runs_on / 8, at=after + 0.5)
            program = replace(program, sources=(*program.sources, own))
        return in_a_partial_mesh(program) if self.chance(0.5) else program


THEMES = (
    *[Sketch.borrow_a_program] * 2,
    *[Sketch.outlive_a_removal] * 2,
    Sketch.return_from_a_partition,
)
