"""The law of hosts that have room: a program does as well with admission as without it."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from math import inf

SLACK, SLOWER = 0.25, 1.1
"""A scene may take so many seconds more than so many times its time without admission."""

SLOW_START = 2
"""Further seconds for the next burst of a handler that was costly under overload.
`docs/reference/delivery.md` states that limit."""

ORDERS = 3
"""A scene counts as late only if it is late in so many orders of tasks, since a job can just miss
a batch or a commit. A failure counts in the first order, unless a run without admission has it."""


def seconds_of(program, record, number):
    """Return the time from the start of a scene to the end of its last job that has ended."""
    ends = (end for (scene, _), end in record.ended.items() if scene == number)
    return max(ends, default=inf) - program.scenes[number].start


def starts_slowly(program, number):
    """Return whether a scene is the next burst of a handler that was overloaded."""
    scene = program.scenes[number]
    same = [
        one
        for one in program.scenes[:number]
        if one.hops[-1].name == scene.hops[-1].name
    ]
    earlier = [one for one in same if one.is_burst or one.is_overload]
    return scene.is_burst and bool(earlier) and earlier[-1].is_overload


def bound_of(program, record, free, number):
    """Return how long a scene may take. In a fair order, other scenes may compute first."""
    start = program.scenes[number].start
    end = start + seconds_of(program, record, number)
    others = sum(
        max(min(until, end) - max(since, start), 0)
        for since, until, scene in record.holds
        if scene != number
    )
    slack = SLACK + others + SLOW_START * starts_slowly(program, number)
    return SLOWER * seconds_of(program, free, number) + slack


def misses_beside(program, record, free):
    """Return in what a run is worse than the run `free`, as texts by law and scene."""
    misses = {}
    for number, scene in enumerate(program.scenes):
        if scene.is_overload:
            continue
        ours, theirs = (seconds_of(program, one, number) for one in (record, free))
        if failed := Counter(
            why
            for job, why in record.failed.items()
            if job[0] == number and job not in free.failed
        ):
            misses["failed", number] = f"{dict(failed)} of {scene}"
        if ours > bound_of(program, record, free, number):
            misses["late", number] = f"{ours:.2f} s for {theirs:.2f} s, of {scene}"
    return misses


def breaches_of_program(program, runs_of):
    """Check a program. `runs_of` returns a program's records with admission and without it."""
    scenes, (record, free) = program.scenes, runs_of(program)
    misses = misses_beside(program, record, free)
    for order in range(1, ORDERS):
        if misses:
            ours, theirs = runs_of(replace(program, seed=program.seed + 2 * order))
            again = {
                "late": misses_beside(program, ours, theirs),
                "failed": misses_beside(program, record, theirs),
            }
            misses = {key: text for key, text in misses.items() if key in again[key[0]]}
    jobs = {
        (n, job) for n, scene in enumerate(scenes) for job in range(len(scene.dues))
    }
    refused = [job for job, why in record.failed.items() if why == "not run"]
    found = {
        "ran twice": [place for place, count in record.ran.items() if count > 1],
        "ran though refused": [job for job in refused if (*job, 0, 0) in record.ran],
        "never ended": jobs - {*record.ended, *record.failed},
        # The comparison would show nothing for a job that fails without admission.
        "unfit load": [job for job in free.failed if not scenes[job[0]].is_overload],
    }
    return [
        *(
            f"{law}: in scenes {sorted({job[0] for job in of})}"
            for law, of in found.items()
            if of
        ),
        *(f"{law}: scene {number}, {text}" for (law, number), text in misses.items()),
        *["member_down: by load alone"] * bool(record.members_down),
    ]
