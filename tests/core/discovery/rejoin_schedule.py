"""Random schedules of restarts, moves, removals, visits and faults, as plain data."""

from __future__ import annotations

from dataclasses import dataclass, replace
from random import Random

SOURCES = ("seeds", "named", "nameless", "files")
"""How the nodes find each other: each has the ones before it as seeds, all read a list
with or without names, or they have only their state files."""

KINDS = (
    "restart", "kill", "kill", "move", "move", "move_all", "swap", "clock", "crash",
    "leave", "leave_together", "remove", "remove_down", "remove_cut_off",
    "partition", "heal", "hang",
)  # fmt: skip

PAUSES = (0.0, 0.3, 3.0, 15.0)


@dataclass(frozen=True)
class Step:
    """One event of a schedule."""

    pause: float
    """Seconds before the step."""
    kind: str
    name: str
    other: str
    lasts: float
    """Seconds for which a node is down, cut off or hung during the step."""

    def __str__(self):
        alone = {"move_all", "leave_together", "heal"}
        both = {"swap", "remove", "remove_down", "remove_cut_off", "partition", "visit"}
        names = "" if self.kind in alone else self.name
        names += f" {self.other}" if self.kind in both else ""
        return f"{self.kind} {names}".strip()


@dataclass(frozen=True)
class Schedule:
    """The nodes of one run, and what happens to them."""

    seed: str
    source: str
    names: str
    disks: str
    """The nodes that have a state file."""
    steps: tuple[Step, ...]

    @classmethod
    def draw(cls, seed, source):
        rng = Random(f"{seed}/{source}")
        names = "abcde"[: rng.randint(2, 5)]
        disks = "".join(n for n in names if source == "files" or rng.random() < 0.5)
        kinds = rng.sample(KINDS, rng.randint(1, 6))
        steps = [
            Step(
                rng.choice(PAUSES),
                rng.choice(kinds),
                *rng.sample(names, 2),
                rng.choice((0.0, 0.5, 5.0, 20.0)),
            )
            for _ in range(rng.randint(1, 10))
        ]
        for _ in range(rng.randint(1, 3)):
            visit = Step(rng.choice(PAUSES), "visit", *rng.sample(names, 2), 0.0)
            steps.insert(rng.randint(0, len(steps)), visit)
        return cls(seed, source, names, disks, tuple(steps))

    def __str__(self):
        disks = f"state files: {self.disks or 'none'}"
        return f"nodes {self.names}, source: {self.source}, {disks}, seed {self.seed}"

    def without(self, name):
        """Return the schedule without a node, and without the steps that name it."""
        steps = (s for s in self.steps if name not in (s.name, s.other))
        names, disks = self.names.replace(name, ""), self.disks.replace(name, "")
        return replace(self, names=names, disks=disks, steps=tuple(steps))
