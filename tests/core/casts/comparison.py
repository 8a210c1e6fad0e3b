"""Checks that the checkout loses no more than the two latest releases.

    python -m tests.core.casts.comparison FIRST COUNT [--cache FOLDER] [--checkout FOLDER]

This prints a line for each seed that fails, and the sums of the losses. With a single seed
it prints the program and its story, after it has shrunk a program that fails.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections import Counter, defaultdict
from contextlib import ExitStack
from math import hypot
from pathlib import Path

from tests.core.casts.deploys import draw_deploy
from tests.core.casts.draw import draw
from tests.core.casts.endings import draw_ending
from tests.core.casts.losses import losses_of
from tests.core.casts.shrink import shrink
from tests.core.casts.versions import TOP, version
from tests.core.casts.workload import fits
from tests.core.casts.world import say
from tests.releases import RELEASES
from tests.store.fixtures import unpacked

LARGE_BATCH = 200
"""From so many programs that do not fit, their sum of losses must not grow at all."""

DEVIATIONS = 3.5
"""By how many standard deviations the sum of a smaller batch may grow. If each difference
could as well have the other sign, fewer than 1 in 400 batches exceed that."""


def program_of(seed):
    """Return the program of the same seed in one of the four families."""
    if seed % 8 in (3, 4):
        return draw_deploy(seed)
    return draw(seed, keep=seed % 4 == 3) if seed % 2 else draw_ending(seed)


def released(name, cache=None):
    return version(name, unpacked(RELEASES[name]), cache)


class Comparison:
    """Judges each program whose work fits, and sums up the losses of the others."""

    def __init__(self, checkout, releases):
        self.checkout, self.releases = checkout, releases
        self.pairs = defaultdict(list)  # by release: the checkout's losses, and its own

    def add(self, program):
        """Return how the checkout fails in a program; without a text it holds."""
        ledger = self.checkout.play(program)
        if isinstance(ledger, str):
            return [f"the run ended with {ledger}"]
        ours, failures = losses_of(ledger), []
        if ours or not fits(program):
            for release in self.releases:
                failures += self._compare(program, ours, release)
        return failures

    def _compare(self, program, ours, release):
        ledger = release.play(program)
        if isinstance(ledger, str):
            return [f"the run on {release.name} ended with {ledger}"]
        theirs = losses_of(ledger)
        if not fits(program):
            self.pairs[release.name].append((ours, theirs))
            return []
        return [
            f"{kind}: {ours[kind]} lost, and {theirs[kind]} on {release.name}"
            for kind in ours - theirs
        ]

    def grown(self):
        """Return the releases against which the sum of losses has grown."""
        return [name for name, pairs in self.pairs.items() if has_grown(pairs)]

    def sums(self):
        lines = []
        for name, pairs in self.pairs.items():
            ours, theirs = (sum(side, Counter()) for side in zip(*pairs, strict=True))
            kinds = (f"{k} {ours[k]}:{theirs[k]}" for k in sorted(ours + theirs))
            lines.append(
                f"{len(pairs)} programs that do not fit: {ours.total()} lost, "
                f"and {theirs.total()} on {name} ({', '.join(kinds)})"
            )
        return "\n".join(lines)

    def report(self, program):
        """Return a program, its story and its failures; shrink it first if it fails."""
        if failures := self.add(program):
            kind = failures[0].partition(":")[0]
            program = shrink(
                program, lambda p: any(f.startswith(kind) for f in self.add(p))
            )
        ledger = self.checkout.play(program)
        story = ledger if isinstance(ledger, str) else ledger.text()
        verdict = "\n".join(self.add(program)) or "no release does better"
        return f"{story}\n\n{program.text()}\n\n{verdict}"


def has_grown(pairs):
    """Return whether the losses have grown, in a small batch by more than chance."""
    differences = [ours.total() - theirs.total() for ours, theirs in pairs]
    margin = DEVIATIONS * hypot(*differences) if len(pairs) < LARGE_BATCH else 0
    return sum(differences) > margin


def compare(comparison, seeds):
    """Print the failures and the sums; return whether all holds."""
    failed = 0
    for seed in seeds:
        if failures := comparison.add(program_of(seed)):
            failed += 1
            say(f"seed {seed}: {'; '.join(failures)}")
    grown = comparison.grown()
    say(comparison.sums())
    if grown:
        say(f"the sum of losses has grown against {' and '.join(grown)}")
    if len(seeds) == 1:
        say(comparison.report(program_of(seeds[0])))
    fitting = sum(fits(program_of(seed)) for seed in seeds)
    say(f"{len(seeds) - failed} of {len(seeds)} seeds hold; the work of {fitting} fits")
    return not failed and not grown


def main():
    parser = argparse.ArgumentParser(description="Compare with the latest releases.")
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("count", type=int, help="the number of seeds")
    parser.add_argument("--cache", type=Path, help="keeps the results of the releases")
    parser.add_argument("--checkout", default=TOP, help="another one than this")
    given = parser.parse_args()
    if given.cache:
        given.cache.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        checkout = stack.enter_context(version("checkout", given.checkout))
        releases = [stack.enter_context(released(r, given.cache)) for r in RELEASES]
        seeds = range(given.first, given.first + given.count)
        holds = compare(Comparison(checkout, releases), seeds)
    say(f"{sum(os.times()[:4]) / max(given.count, 1):.2f} s of CPU each")
    return not holds


if __name__ == "__main__":
    sys.exit(main())
