"""Checks the law of casts on random programs.

    python -m tests.core.casts.world FIRST COUNT [--keep | --endings | --deploys | --rings]

This prints a line for each seed that fails. With a single seed it prints the program and
its story, after it has shrunk a program that fails.
"""

from __future__ import annotations

import argparse
import sys
import time

from tests.core.casts.deploys import draw_deploy
from tests.core.casts.draw import draw
from tests.core.casts.endings import draw_ending
from tests.core.casts.judge import Breach, judge
from tests.core.casts.rings import draw_ring
from tests.core.casts.shrink import shrink
from tests.core.casts.simulated import play


def breaches_of(program):
    try:
        return judge(play(program))
    except Exception as error:  # it is shrunk like any other failure
        return [Breach("nodes_keep_running", repr(error))]


def shrunk(program, promise):
    """Return a small program that breaks the same promise."""
    return shrink(program, lambda p: any(b.promise == promise for b in breaches_of(p)))


def report(program):
    """Return a program, its story and its breaches; shrink it first if it fails."""
    if breaches := breaches_of(program):
        program = shrunk(program, breaches[0].promise)
    try:
        ledger = play(program)
    except Exception as error:
        error.add_note(program.text())
        raise
    verdict = "\n".join(map(Breach.quoted, judge(ledger))) or "the law holds"
    return f"{ledger.text()}\n\n{program.text()}\n\n{verdict}"


def say(text):
    print(text, flush=True)  # noqa: T201


def main():
    parser = argparse.ArgumentParser(description="Check the law of casts.")
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("count", type=int, help="the number of seeds")
    family = parser.add_mutually_exclusive_group()
    family.add_argument(
        "--keep", action="store_true", help="add keep_casts and crashes"
    )
    family.add_argument(
        "--endings", action="store_true", help="let work be due at ends"
    )
    family.add_argument(
        "--deploys", action="store_true", help="add clients, services and operators"
    )
    family.add_argument(
        "--rings", action="store_true", help="add a partial mesh, and removed hosts"
    )
    given, failed = parser.parse_args(), 0
    other = draw_deploy if given.deploys else draw_ending if given.endings else None
    other = draw_ring if given.rings else other
    for seed in range(given.first, given.first + given.count):
        program = other(seed) if other else draw(seed, keep=given.keep)
        if breaches := breaches_of(program):
            failed += 1
            others = "".join(f" +{breach.promise}" for breach in breaches[1:])
            say(f"seed {seed}: {breaches[0]}{others}")
        if given.count == 1:
            say(report(program))
    each = time.process_time() / max(given.count, 1)
    say(f"{given.count - failed} of {given.count} seeds hold; {each:.2f} s of CPU each")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
