"""Time each feature through each interface, with a small and a large input.

    python tests/bench/features.py                   the table, and which required ratios hold
    python tests/bench/features.py HEAD~1 .          the same, and what a change has slowed
    python tests/bench/features.py --only table,log.read --on trio,thread
    python tests/bench/features.py --list

Each argument is a commit, or a folder that has the package. The table shows the last one, and
compares it with the first. They take turns for each figure.

A figure is the CPU time of one operation: that of all threads, of the commands that the case
runs, and of its other nodes. It is the quickest of a few short rounds, in a new process with a
new SQLite store. A *floor* is a plain program that does the core of the same job.

The interfaces are `trio`, `loop` and `thread` (`clusterkit.aio` with that `run_in`), `blocking`
and `cli`. On `loop` the actors run on asyncio, too. Other nodes always run on trio.

If a ratio is too high, its two sides are measured five more times in turns, and the median of
those ratios counts. The exit status is 1 if it is still too high, or if a case fails.

The cases are in `feature_cases/`. To add one, write a function with `@case` there.
"""

import argparse
import json
import os
import subprocess
import sys
from contextlib import ExitStack
from functools import cache, partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from checkouts import checkout
from processes import HERE, ROOT, Failed, stop
from service import answer
from table import aligned, number

sys.path.append(str(ROOT))

from feature_cases import CASES
from feature_cases.harness import INTERFACES

SLOWER = 1.25
"""The multiple of the first commit's CPU time that a figure may take."""

REPEATS = 5


class Point(NamedTuple):
    """What one figure measures."""

    variant: str
    case: str
    interface: str
    size: int


def start(stack, variant):
    """Start the process that takes the figures of a commit."""
    process = subprocess.Popen(
        [sys.executable, "-m", "feature_cases"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        cwd=HERE,
        env=os.environ | checkout(stack, variant),
    )
    stack.callback(stop, process)
    return process


def measure(programs, point):
    """Return the µs of one operation."""
    program = programs[point.variant]
    print(*point[1:], file=program.stdin, flush=True)
    result = json.loads(answer(point.variant, program, "RESULT"))
    if "error" in result:
        raise Failed(f"{' '.join(map(str, point))}: {result['error']}")
    return result["us"]


class Judge:
    """Takes figures with `measure`, and collects the goals and the misses."""

    def __init__(self, measure):
        self.measure, self.figure = measure, cache(measure)
        self.goals, self.misses = [], []

    def ratio(self, title, ours, theirs, must):
        """Return how many times the CPU time of one point another takes."""
        ratio = self.figure(ours) / self.figure(theirs)
        if must and ratio > must:
            turns = range(REPEATS)
            ratio = median(self.measure(ours) / self.measure(theirs) for _ in turns)
            if ratio > must:
                self.misses.append(f"{title}: {ratio:.2f}, must be at most {must:g}")
        return ratio

    def check(self, case, goal, points):
        """Hold the points of one interface against a goal."""
        for ours in points if goal.has_small else points[-1:]:
            theirs = {
                "small": points[0],
                "trio": ours._replace(interface="trio"),
                "floor": floor_of(case, ours),
            }.get(goal.versus, ours._replace(case=goal.versus))
            if ours != theirs:
                title = f"{case.name} {ours.size} on {ours.interface} / {goal.versus}"
                ratio = self.ratio(title, ours, theirs, goal.must)
                is_miss = goal.must and ratio > goal.must
                mark = "MISS" if is_miss else "aim" if ratio <= goal.aim else ""
                limits = f"{goal.must or '-'}", f"{goal.aim}"
                self.goals.append([title, number(ratio), *limits, mark])

    def change(self, point, first):
        """Return a figure as a multiple of the first commit's; None if that cannot run it."""
        before = point._replace(variant=first)
        try:
            self.figure(before)
        except Failed as reason:  # the feature may be new
            print(f"not compared: {reason}", file=sys.stderr)
            return None
        title = f"{point.case} {point.size} on {point.interface} / {first}"
        return self.ratio(title, point, before, SLOWER)

    def row(self, case, interface, variants):
        """Measure a case on one interface; return the cells of its row."""
        points = [Point(variants[-1], case.name, interface, n) for n in case.sizes]
        figures, changes = [], []
        for point in points:
            figures.append(self.figure(point))
            changes += [self.change(point, variants[0])] if variants[1:] else []
        floors = [self.figure(floor_of(case, p)) for p in points if case.floor]
        for goal in case.goals:
            if interface in goal.on:
                self.check(case, goal, points)
        growth = [figures[1] / figures[0]] if figures[1:] else []
        to_floor = [a / b for a, b in zip(figures, floors, strict=False)]
        cells = figures, growth, to_floor, changes
        return [" / ".join(map(number, cell)) for cell in cells]


def floor_of(case, point):
    return point._replace(case=case.floor, interface="thread")


def report(judge, cases, interfaces, variants):
    """Print the figures as they come, and then the goals."""
    line = "{:<38}{:>21}{:>8}{:>16}{:>16}".format
    first = f"/ {variants[0]}"[:15] if variants[1:] else ""
    print(line("small / large", "µs of CPU", "growth", "/ floor", first).rstrip())
    for case in cases:
        print(f"{case.name}: {' / '.join(map(str, case.sizes))} {case.unit}".rstrip())
        for interface in [i for i in case.on if i in interfaces]:
            try:
                cells = judge.row(case, interface, variants)
            except Failed as reason:
                judge.misses.append(str(reason))
                cells = ["failed", "", "", ""]
            print(line(f"  {interface}", *cells).rstrip(), flush=True)
    if judge.goals:
        print(f"\n{aligned([['', 'ratio', 'must', 'aim', ''], *judge.goals])}")


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    add, words = parser.add_argument, partial(str.split, sep=",")
    add("variants", nargs="*", metavar="commit", default=[str(ROOT)])
    add("--only", type=words, help="names of cases, or their first parts")
    add("--on", type=words, default=INTERFACES, help="interfaces")
    add("--list", action="store_true", help="say what each case times")
    options = parser.parse_args()
    variants = options.variants
    cases = [case for case in CASES.values() if {*case.on} & {*options.on}]
    if len({*variants}) < len(variants) or len(variants) > 2:
        parser.error("name one or two commits; `. ./` compares a folder with itself")
    if not {*INTERFACES} >= {*options.on}:
        parser.error(f"--on takes some of {','.join(INTERFACES)}")
    if options.only:
        starts = tuple(f"{name}." for name in options.only)
        cases = [case for case in cases if f"{case.name}.".startswith(starts)]
        for prefix in starts:
            if not any(f"{case.name}.".startswith(prefix) for case in cases):
                parser.error(f"no case {prefix[:-1]} on these interfaces; see --list")
    if options.list:
        print("\n".join(f"{case.name:<23}{case.run.__doc__}" for case in cases))
        return
    with ExitStack() as stack:
        paths = {v: os.path.realpath(v) if Path(v).is_dir() else v for v in variants}
        programs = {variant: start(stack, path) for variant, path in paths.items()}
        judge = Judge(partial(measure, programs))
        report(judge, cases, options.on, variants)
    if judge.misses:
        sys.exit("\n".join(f"MISS {miss}" for miss in judge.misses))


if __name__ == "__main__":
    main()
