"""Draws a *storm* from a seed: a program on three hosts, with faults that overlap.

    python -m tests.durable.drawn.storms FIRST COUNT [--only FAMILY] [--shrink]

This prints a line for each seed that fails. With a single seed it prints the journal and the
program.
"""

from __future__ import annotations

import argparse
import sys
from dataclasses import replace
from random import Random

from tests.core.casts.world import say
from tests.durable.spikes import Spike
from tests.durable.workshop_audit import ORDERLY
from tests.durable.world import FAULTS
from tests.promises import STRICT, Stricter

from .comparison import FAMILIES, Comparison, compare
from .programs import PLACES, Fault, Storm
from .promised import PROMISES
from .storm_world import play

STORMY = ("trees", "fanouts")
"""The families whose programs are played in storms."""

AIMED = ("kill", "freeze")
"""Faults that hit the host of their entry. After a commit, it has not got the answer yet."""

MIXED = (*FAULTS, *AIMED, *AIMED, "split", "fast_clock", "bad call", "cancel", "cancel")

COMMITS = (
    ("stored", "step"), ("stored", "step"), ("stored", "update"), ("stored", "until"),
    ("stored", "sleep"), ("stored", "child"), ("parked", ""), ("woken", ""), ("removed", ""),
    ("changed", ""), ("signalled", ""),
)  # fmt: skip
OTHERS = (("reached", "step"), ("began", ""), ("acted", ""), ("ended", ""))


def draw_storm(seed, family="trees"):
    """Of each seven seeds, one has no fault, one only shutdowns, and one only aimed faults.

    Two have a bad release, one of them among other faults.
    """
    rng, program = Random(f"{seed}/storm"), FAMILIES[family][0](seed)
    latency = rng.choice([0.002, 0.02])
    kinds = {0: (), 1: sorted(ORDERLY), 2: AIMED, 3: ()}.get(seed % 7, MIXED)
    names = rng.choices(kinds, k=rng.choice([2, 3, 5, 8])) if kinds else []
    faults = [_fault(rng, name, latency) for name in names]
    if family == "fanouts":
        faults = [_aimed_at_items(rng, fault) for fault in faults]
    if seed % 7 in (3, 4):
        options = {"seconds": rng.choice([3, 15]), "places": (*rng.sample(PLACES, 2),)}
        faults.append(
            Fault("bad release", "reached", skips=rng.randrange(9), **options)
        )
    storm = Storm(
        call_timeout=rng.choice([1, 5]),
        is_harsh=rng.random() < 0.5,
        trials=rng.choice([0, 2]),
        spike=Spike.draw(seed, 8),
    )
    roots = tuple(_varied(rng, root) for root in program.roots[:2])
    options = {"hosts": 3, "latency": latency, "restarts": False, "storm": storm}
    return replace(program, roots=roots, faults=tuple(faults), **options)


def _fault(rng, kind, latency):
    is_at_commit = rng.random() < (0.8 if kind in AIMED else 0.3)
    event, label = rng.choice(COMMITS if is_at_commit else OTHERS)
    delay = (
        rng.choice([0, 0, 2] if is_at_commit else [1, 2, 50]) * latency * rng.random()
    )
    skips = rng.randrange(2 if is_at_commit else 6)
    return Fault(kind, event, label, round(delay, 4), skips=skips)


def _aimed_at_items(rng, fault):
    if rng.random() < 0.3:
        return replace(fault, event="forgotten", label="")
    return replace(fault, skips=fault.skips + rng.randrange(4))


def _varied(rng, node):
    """Turn some steps into updates, and let some conditions fail once."""
    is_plain = node.form == "step" and not (node.undo or node.final or node.tries)
    if is_plain and node.trouble in ("", "flaky", "refuses") and rng.random() < 0.4:
        return replace(node, form="update", seconds=0.0, timeout=None, limit="")
    if node.form == "until" and not node.trouble and rng.random() < 0.2:
        return replace(node, trouble="flaky")
    return replace(node, parts=tuple(_varied(rng, part) for part in node.parts))


class Storms(Comparison):
    """Judges the storm of each seed."""

    def __init__(self, family="trees"):
        super().__init__(play, family=family)

    def check(self, seed):
        program = draw_storm(seed, self.family)
        failures = self.judge(program, play(program))
        return program, [failure for failure in failures if _counts(failure.law)]


def _counts(law):
    return STRICT or (PROMISES[law] and not isinstance(law, Stricter))


def main():
    parser = argparse.ArgumentParser(description="Check drawn sagas in storms.")
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("count", type=int, help="the number of seeds")
    parser.add_argument("--only", choices=STORMY, help="one family")
    parser.add_argument("--shrink", action="store_true", help="each program that fails")
    given = parser.parse_args()
    seeds = range(given.first, given.first + given.count)
    holds = True
    for family in [given.only] if given.only else STORMY:
        say(f"{family}:")
        holds &= compare(Storms(family), seeds, shrinks=given.shrink)
    return not holds


if __name__ == "__main__":
    sys.exit(main())
