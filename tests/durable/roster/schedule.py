"""What a seed of the roster's world draws: the hosts, and the faults that they meet."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random
from typing import NamedTuple

FAULTS = (
    *("unplug", "partition") * 3,
    *("no_seeds", "bad_seed", "stray", "stray"),
    *("freeze", "freeze", "pause", "kill", "kill", "stop", "outage", "outage", "wipe"),
    *("firewall", "behind_firewall", "behind_firewall", "loopback"),
)

ALONE = "blackout", "replace", "scale_up", "pause", "freeze"
"""Faults that some seeds play without any other. The stricter checks need that."""


class Fault(NamedTuple):
    """A method of the world, when it begins, and for how long it lasts.

    Attributes:
        newcomers: How many new hosts start together, just after the fault has begun.
        init: The seconds for which each of them starts its `actors=`.
    """

    what: str
    begins: float
    seconds: float
    newcomers: int = 0
    init: float = 0.0

    @classmethod
    def drawn(cls, rng, what, newcomers):
        begins, seconds = rng.uniform(0, 12), 2 * 60 ** rng.random() ** 1.5
        init = rng.choice((0, rng.uniform(0, 14)))
        return cls(what, begins, seconds, newcomers, init)


@dataclass(frozen=True)
class Schedule:
    """What a seed has drawn. A rule sets some of it, so that nearly any seed needs that rule.

    Attributes:
        has_callers: Whether callers use the hosts that a fault has parted from the others.
        hooks_remind: Whether the hook of a task sets a reminder.
        mixes_kinds: Whether the hosts differ in the kinds that they run.
    """

    seed: int
    hosts: int
    faults: tuple[Fault, ...]
    has_callers: bool = False
    hooks_remind: bool = False
    mixes_kinds: bool = False

    @classmethod
    def drawn(cls, seed):
        rng = Random(f"roster {seed}")
        has_callers, hooks_remind = rng.random() < 0.3, rng.random() < 0.2
        if rng.random() < 0.3:
            what = rng.choice(ALONE)
            newcomers = 0 if what == "blackout" else rng.randint(2, 4)
            hosts = rng.choice((2, 3, 5) if what == "blackout" else (1, 1, 2, 3))
            faults = (Fault.drawn(rng, what, newcomers),)
            return cls(seed, hosts, faults, has_callers, hooks_remind)
        faults = tuple(
            Fault.drawn(rng, rng.choice(FAULTS), rng.choice((0, 0, 0, 1, 2)))
            for _ in range(rng.choice((1, 2, 2, 3)))
        )
        hosts = rng.choice((1, 1, 2, 3, 3, 4, 5))
        return cls(seed, hosts, faults, has_callers, hooks_remind, rng.random() < 0.35)

    @property
    def seconds(self):
        """About when the last fault ends."""
        return max(one.begins + max(one.seconds, one.init) for one in self.faults)

    @property
    def is_calm(self):
        """Whether new hosts start, and nothing else happens to the hosts that remain."""
        return [one.what for one in self.faults] in (["replace"], ["scale_up"])
