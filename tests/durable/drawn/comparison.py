"""Checks drawn saga programs, and that they do no worse than on the latest release.

    python -m tests.durable.drawn.comparison FIRST COUNT [--only FAMILY] [--alone] [--shrink]

A seed has a program of each of the `FAMILIES`, which is played calm, and then with faults.
This prints a line for each seed that fails, and a summary. With a single seed it prints the
journal and the program.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections import Counter
from contextlib import ExitStack
from dataclasses import replace
from functools import partial

from tests.core.casts.comparison import released
from tests.core.casts.shrink import shrink
from tests.core.casts.versions import TOP, version
from tests.core.casts.world import say
from tests.releases import LATEST

from .audit import Violation, violations
from .draw import draw, with_faults
from .fanouts import draw_fanouts, with_spread_faults
from .mistakes import draw_mistakes, with_mistaken_faults
from .orders import draw_orders, with_aimed_faults
from .shrink import variants
from .world import play

FAMILIES = {
    "trees": (draw, with_faults),
    "orders": (draw_orders, with_aimed_faults),
    "mistakes": (draw_mistakes, with_mistaken_faults),
    "fanouts": (draw_fanouts, with_spread_faults),
}
"""What draws the program of a seed, and what adds its faults."""

UNRELEASED = ("fanouts",)
"""The families whose programs the latest release cannot run."""

MARGINS = {"unfinished runs": 0, "tries": 0, "commits": 0, "seconds": 1.0}
"""By how much each cost of a program may grow."""

REPEATS = 6
"""Timing decides races, and so the costs. A cost has grown only if its least value in so
many other schedules exceeds its greatest one on the release."""


def costs(journal):
    done = sum(journal.outcome_of(run) == "done" for run in journal.runs())
    return Counter(
        {
            "unfinished runs": len(journal.runs()) - done,
            "tries": len(journal.all("began") + journal.all("undo began")),
            "commits": journal.commits,
            "seconds": journal.all("hook")[-1].time,
        }
    )


class Comparison:
    """Judges programs. `ours` and `theirs` return the journal of one, or the text of an error.

    Attributes:
        sums: The costs here and on the release, of the programs that hold on both.
        mended: How many programs break a law only on the release.
    """

    def __init__(self, ours, theirs=None, family="trees"):
        self.ours, self.theirs, self.family = ours, theirs, family
        self.sums, self.mended = (Counter(), Counter()), 0

    def check(self, seed):
        """Return the last program of a seed that was played, and how it fails."""
        draw_program, add_faults = FAMILIES[self.family]
        program = draw_program(seed)
        journal = self.ours(program)
        if failures := self.judge(program, journal):
            return program, failures
        program = add_faults(program, journal)
        return program, self.judge(program, self.ours(program))

    def judge(self, program, journal):
        failures = _failures(journal)
        if self.theirs is None:
            return failures
        before = self.theirs(program)
        broken = {failure.law for failure in _failures(before)}
        if failures:
            return [
                Violation(
                    law, f"{text} ({'also' if law in broken else 'not'} on {LATEST})"
                )
                for law, text in failures
            ]
        self.mended += bool(broken)
        if (
            broken
            or journal.all("stopped")
            or journal.all("kept")
            or journal.all("deleted")
        ):
            return []
        for total, each in zip(self.sums, (journal, before), strict=True):
            total.update(costs(each))
        return self._compare(program, costs(journal), costs(before))

    def _compare(self, program, ours, theirs):
        for number in range(1, REPEATS + 2):
            grown = [k for k in MARGINS if ours[k] > theirs[k] + MARGINS[k]]
            if not grown or number > REPEATS:
                break
            other = replace(program, seed=program.seed + number)
            here, there = self.ours(other), self.theirs(other)
            if failures := _failures(here):
                return [
                    Violation(law, f"{t} (schedule +{number})") for law, t in failures
                ]
            if _failures(there):
                return []
            ours, theirs = ours & costs(here), theirs | costs(there)
        return [
            Violation(kind, f"{ours[kind]:g}, and {theirs[kind]:g} on {LATEST}")
            for kind in grown
        ]

    def shrunk(self, program, law):
        def fails(variant):
            journal = self.ours(variant)
            found = (
                self.judge(variant, journal) if law in MARGINS else _failures(journal)
            )
            return any(failure.law == law for failure in found)

        return shrink(program, fails, 1000, variants)

    def report(self, program):
        journal = self.ours(program)
        story = journal if isinstance(journal, str) else journal.text()
        verdict = "\n".join(map(str, self.judge(program, journal))) or "all laws hold"
        return f"{story}\n\n{program.text()}\n\n{verdict}"

    def summary(self):
        ours, theirs = self.sums
        sums = ", ".join(f"{k} {ours[k]:.0f}:{theirs[k]:.0f}" for k in MARGINS)
        return f"here and on {LATEST}: {sums}; {self.mended} break a law only there"


def _failures(journal):
    is_error = isinstance(journal, str)
    return [Violation("error", journal)] if is_error else violations(journal)


def compare(comparison, seeds, *, shrinks=False):
    """Print the failures and the summary; return whether all holds."""
    failed = 0
    for seed in seeds:
        program, failures = comparison.check(seed)
        if failures:
            failed += 1
            say(f"seed {seed}: {'; '.join(map(str, failures))}")
            if shrinks:
                program = comparison.shrunk(program, failures[0].law)
        if len(seeds) == 1 or (failures and shrinks):
            say(comparison.report(program))
    if len(seeds) > 1 and comparison.theirs:
        say(comparison.summary())
    say(f"{len(seeds) - failed} of {len(seeds)} seeds hold")
    return not failed


def main():
    parser = argparse.ArgumentParser(description="Check drawn saga programs.")
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("count", type=int, help="the number of seeds")
    parser.add_argument("--only", choices=FAMILIES, help="one family")
    parser.add_argument("--shrink", action="store_true", help="each program that fails")
    parser.add_argument("--alone", action="store_true", help="without the release")
    parser.add_argument("--checkout", default=TOP, help="another one than this")
    given = parser.parse_args()
    with ExitStack() as stack:
        checkout = stack.enter_context(version("checkout", given.checkout))
        players = [partial(checkout.run, play), None]
        if not given.alone:
            players[1] = partial(stack.enter_context(released(LATEST)).run, play)
        seeds, holds = range(given.first, given.first + given.count), True
        for family in [given.only] if given.only else FAMILIES:
            say(f"{family}:")
            theirs = None if family in UNRELEASED else players[1]
            comparison = Comparison(players[0], theirs, family)
            holds &= compare(comparison, seeds, shrinks=given.shrink)
    say(f"{sum(os.times()[:4]) / max(given.count, 1):.2f} s of CPU each")
    return not holds


if __name__ == "__main__":
    sys.exit(main())
