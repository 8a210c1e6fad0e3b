"""Plays schedules for nodes that must find each other again, and shortens failures.

    .venv/bin/python -m tests.core.discovery.rejoin_run 12 named

plays the schedule with seed 12 for nodes with a list of names, and prints the shortest
form that fails in the same way. Without a source it plays all; `12 40` is a range of seeds.
"""

from __future__ import annotations

import logging
import sys
from dataclasses import replace

from clusterkit.testing.sim import simulate

from .rejoin_schedule import SOURCES, Schedule
from .rejoin_world import Fault, World


def play(schedule):
    """Run a schedule; return the faults at its end, and its story as lines."""
    worlds = []

    async def main(sim):
        worlds.append(World(sim, schedule))
        faults.extend(await worlds[0].run())

    faults: list[Fault] = []
    try:
        simulate(main, seed=schedule.seed)
    except Exception as error:
        faults.append(Fault("error", repr(error)))
    return faults, worlds[0].story


def shortest(schedule, kind):
    """Return the schedule with as few steps and nodes as still cause a fault."""

    def fails(smaller):
        return any(fault.kind == kind for fault in play(smaller)[0])

    size = len(schedule.steps)
    while size:
        start = 0
        while start < len(schedule.steps):
            steps = schedule.steps[:start] + schedule.steps[start + size :]
            smaller = replace(schedule, steps=steps)
            if fails(smaller):
                schedule = smaller
            else:
                start += size
        size //= 2
    for name in schedule.names:
        smaller = schedule.without(name)
        if len(smaller.names) > 1 and fails(smaller):
            schedule = smaller
    return schedule


def report(schedule, faults, story):
    """Return a failure as text: the schedule, what happened, and what is wrong."""
    return "\n".join([str(schedule), *story, *map(str, faults), repr(schedule)])


def main(first, *others):
    """Play schedules, and print the shortest form of each that fails."""
    logging.getLogger("clusterkit").propagate = False
    sources = [other for other in others if other in SOURCES] or SOURCES
    last = next((int(other) for other in others if other.isdigit()), int(first))
    for seed in range(int(first), last + 1):
        for source in sources:
            schedule = Schedule.draw(seed, source)
            faults, _ = play(schedule)
            show(f"{seed} {source}: {'; '.join(map(str, faults)) or 'ok'}")
            if faults:
                small = shortest(schedule, faults[0].kind)
                show(report(small, *play(small)))


def show(text):
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    main(*sys.argv[1:])
