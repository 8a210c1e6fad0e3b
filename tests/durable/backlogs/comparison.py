"""Checks that jobs overtake a backlog as soon as on the two latest releases, in as little memory.

    python -m tests.durable.backlogs.comparison FIRST COUNT [--checkout FOLDER] [--scale N]

This prints a line for each figure that is markedly worse. With a single seed it prints the
backlog, when each probe was posted and ran, and all figures. `--scale 1` plays the real
size with the product's own bounds, which takes minutes.
"""

from __future__ import annotations

import argparse
import os
import sys
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import cache, partial
from statistics import mean

from tests.core.casts.comparison import released
from tests.core.casts.versions import TOP, version
from tests.core.casts.world import say
from tests.releases import RELEASES

from .draw import Backlog, draw
from .laws import breaches, figures_of
from .world import play

SCHEDULES = 3
"""The keys and the timing decide when a job is loaded. So if a figure is markedly worse,
its mean over so many seeds counts."""


class Comparison:
    """Judges backlogs.

    Args:
        ours: Returns the record of a backlog on the checkout, or the text of an error.
        releases: By name, the same for each release.
    """

    def __init__(self, ours, releases, schedules=SCHEDULES):
        self.ours, self.schedules = cache(ours), schedules
        self.releases = {name: cache(player) for name, player in releases.items()}

    def failures(self, backlog):
        """Return the kind and the text of each failure."""
        if found := breaches(self.ours(backlog)):
            return found
        return [one for name in self.releases for one in self._against(name, backlog)]

    def _against(self, release, backlog):
        here, there, worse = [], [], None
        for number in range(self.schedules):
            other = replace(backlog, seed=backlog.seed + number)
            ours, theirs = self.ours(other), self.releases[release](other)
            for where, record in ("here", ours), (f"on {release}", theirs):
                if found := breaches(record):
                    return [(k, f"{t} ({where}, schedule +{number})") for k, t in found]
            here.append(figures_of(other, ours))
            there.append(figures_of(other, theirs))
            worse = _worse_figures(_means(here), _means(there), release)
            if not worse and not number:
                break
        return worse

    def report(self, backlog):
        """Return a backlog, its story on the checkout, and the figures of each version."""
        players = {"checkout": self.ours} | self.releases
        records = {name: player(backlog) for name, player in players.items()}
        columns = {
            name: figures_of(backlog, record)
            for name, record in records.items()
            if not breaches(record)
        }
        ours = records["checkout"]
        lines = [backlog.text(), "", ours if isinstance(ours, str) else ours.text(), ""]
        lines.append("".join(f"{name:>10}" for name in columns))
        for name in next(iter(columns.values()), ()):
            cells = (f"{column[name].value:10.1f}" for column in columns.values())
            lines.append(f"{''.join(cells)}  {name}")
        return "\n".join(lines)


def _means(runs):
    return {
        name: figure._replace(value=mean(run[name].value for run in runs))
        for name, figure in runs[0].items()
    }


def _worse_figures(ours, theirs, release):
    return [
        (now.kind, f"{now.value:.0f} {name}, and {old.value:.0f} on {release}")
        for name, now in ours.items()
        if now.is_worse_than(old := theirs[name])
    ]


@contextmanager
def players_of(releases):
    """Yield, by name, what plays a backlog on each of these releases."""
    with ExitStack() as stack:
        versions = [stack.enter_context(released(name)) for name in releases]
        yield {one.name: partial(one.run, play) for one in versions}


def compare(comparison, backlogs):
    """Print the failures; return whether all holds."""
    failed = 0
    for backlog in backlogs:
        if len(backlogs) == 1:
            say(comparison.report(backlog))
        failures = comparison.failures(backlog)
        failed += bool(failures)
        for _, text in failures:
            say(f"seed {backlog.seed}: {text}")
    say(f"{len(backlogs) - failed} of {len(backlogs)} seeds hold")
    return not failed


def main():
    parser = argparse.ArgumentParser(description="Compare drawn backlogs.")
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("count", type=int, help="the number of seeds")
    parser.add_argument("--checkout", default=TOP, help="another one than this")
    parser.add_argument(
        "--scale", type=int, default=Backlog.scale, help="divides all counts"
    )
    parser.add_argument(
        "--schedules", type=int, default=SCHEDULES, help="runs for the mean of a figure"
    )
    given = parser.parse_args()
    seeds = range(given.first, given.first + given.count)
    backlogs = [replace(draw(seed), scale=given.scale) for seed in seeds]
    with version("checkout", given.checkout) as checkout, players_of(RELEASES) as olds:
        comparison = Comparison(partial(checkout.run, play), olds, given.schedules)
        holds = compare(comparison, backlogs)
    say(f"{sum(os.times()[:4]) / max(given.count, 1):.2f} s of CPU each")
    return not holds


if __name__ == "__main__":
    sys.exit(main())
