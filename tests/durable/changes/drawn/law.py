"""Searches drawn pairs of releases for harmful changes that `entity check` passes.

    python -m tests.durable.changes.drawn.law FIRST COUNT [--tuples] [--generics] [--alarms]

The law holds only for the changes that are drawn here: if the check passes a pair, its deploy
does no harm. The manual gives no such guarantee, because real code changes in many more ways.

This prints a line for each pair that breaks the law, and a summary. With a single seed it
prints both releases. `--alarms` also deploys the pairs that the check has refused or cannot
judge, with separate web processes. If an order then works, the alarm was false.
"""

from __future__ import annotations

import argparse
import logging
import sys
from collections import Counter

from tests.core.casts.world import say
from tests.durable.changes.drawn.pairs import STYLES, TUPLES, draw_pair, with_generics
from tests.durable.changes.drawn.world import (
    HEAD,
    HOSTS,
    SEPARATE,
    SHARED,
    WEB,
    play,
    source_of,
)


def judge(pair):
    """Return the outcome with separate web processes, and the breaches in both deployments."""
    drains = bool(pair.seed % 2)
    outcomes = {SEPARATE: (first := play(pair, SEPARATE, drains=drains))}
    if first.is_deployed:
        outcomes[SHARED] = play(pair, SHARED, drains=not drains)
    return first, [
        f"{how}, {text}" for how, one in outcomes.items() for text in one.faults
    ]


def is_harmless(pair):
    return any(
        not any(play(pair, SEPARATE, first, drains=one).faults for one in (True, False))
        for first in (HOSTS, WEB)
    )


def main():
    parser = argparse.ArgumentParser(description="Search for gaps in `entity check`.")
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("count", type=int, help="the number of seeds")
    parser.add_argument("--alarms", action="store_true", help="count the false alarms")
    parser.add_argument(
        "--tuples", action="store_true", help="draw named tuples and attrs classes"
    )
    parser.add_argument(
        "--generics", action="store_true", help="write generic aliases and classes"
    )
    given, counts = parser.parse_args(), Counter()
    if given.count > 1:
        logging.disable(logging.CRITICAL)
    for seed in range(given.first, given.first + given.count):
        pair = draw_pair(seed, TUPLES if given.tuples else STYLES)
        pair = with_generics(pair) if given.generics else pair
        if given.count == 1:
            say(
                "\n".join(
                    source_of(one).removeprefix(HEAD) for one in (pair.old, pair.new)
                )
            )
        outcome, breaches = judge(pair)
        verdict = outcome.verdict
        word = (
            "refused"
            if not verdict.passes
            else "unjudged"
            if verdict.is_unsure
            else "passed"
        )
        counts.update([word] + ["passed and rolled back"] * outcome.is_rolled_back)
        counts["BROKEN"] += bool(breaches)
        if given.count == 1:
            say("\n".join([str(pair), word, *verdict.notes, *breaches]))
        elif breaches:
            say(f"{seed}: {pair} | {breaches[0]:.300}")
        if given.alarms and word != "passed" and is_harmless(pair):
            counts[f"{word} though harmless"] += 1
            say(f"{seed}: {word} though harmless: {pair} | {verdict.notes[0]:.150}")
    say(f"of {given.count} pairs: {dict(sorted(counts.items()))}")
    return bool(counts["BROKEN"])


if __name__ == "__main__":
    sys.exit(main())
