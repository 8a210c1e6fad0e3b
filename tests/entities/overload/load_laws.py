"""The laws of admission. Each function returns the breaches as texts, with their figures."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from math import inf
from statistics import median

from tests.entities.overload.drawn_loads import (
    CALLS,
    RECOVERED,
    SETTLED,
    SLOW_STORE,
    SPIKE_END,
)

MEDIAN, SLOWEST = 1.1, 1.25
"""How many times as long as without admission work may take, before its slack."""

QUIET = 0.05
"""The slack of all work: a few requests to a quick store, or one poll for reminders."""

FEW, MOMENT = 4, 0.03
"""The pieces with which a burst begins, and the seconds after which its rest may follow."""

GOODPUT = {2: 0.8, 3: 0.75, 5: 0.75, 10: 0.7}
PLAIN_GOODPUT = 0.6
"""Answers in time as a share of the capacity; for durable entities by the spike's height."""

CALLS_SHARE, BACKLOG_SHARE = 0.5, 0.05
"""Of the loop's time."""

LONGEST_PAUSE = 1.0


def times_of(load, record, work):
    """Return the seconds of each job that has ended, from when it was due."""
    return {
        number: record.ended[number] - job.due - work.delay
        for number, job in enumerate(load.jobs)
        if job.work == work and number in record.ended
    }


def own_times_of(load, record, work):
    """Return the same without the turns that other types of work have had meanwhile."""
    others = [hold for hold in record.holds if load.jobs[hold[2]].work != work]
    return [
        seconds
        - sum(s for began, s, _ in others if 0 < record.ended[n] - began <= seconds)
        for n, seconds in times_of(load, record, work).items()
    ]


def busy_periods(record):
    """Return the runs of computations between which the loop had no rest."""
    periods, end = [], -inf
    for began, seconds, number in record.holds:
        if began > end + QUIET / 5:
            periods.append([])
        periods[-1].append((seconds, number))
        end = began + seconds
    return periods


def slack_of(load, free, work):
    """Return the seconds by which chance or a fair order may delay the median and the slowest.

    All of it comes from the load and from `free`, the run without admission.
    """
    # Work of other types that came later in the same busy period may as well go first.
    passing, longest = Counter(), 0
    for period in busy_periods(free):
        later = 0
        for seconds, number in reversed(period):
            if load.jobs[number].work == work:
                passing[number] += later
            else:
                later += seconds
        longest = max(longest, sum(seconds for seconds, _ in period))
    # The least shift can put a job behind a computation, and the slowest behind a period.
    piece = max(other.cost for other in load.works)
    usual, most = piece + median(passing.values() or [0]), piece + longest
    if load.latencies and work.rows:
        # A job just catches a batch of the store, or just misses it. That is so for each
        # of its requests, and such chances add up as the root of their number.
        request = max(SLOW_STORE)
        chance = request * max(figures_of(load, free, work)[0] / request, 1) ** 0.5
        usual, most = usual + chance, most + 2 * chance
    elif load.latencies:  # a commit releases its computations at another moment
        most += longest
    elif load.store_capacity and work.rows:
        # The rows of a burst may be written before those of a job, or after them.
        most += load.burst_rows / load.store_capacity
    return QUIET + usual, QUIET + most


def figures_of(load, record, work):
    """Return the median time and the slowest."""
    times = times_of(load, record, work).values() or [inf]
    return median(times), max(times)


def bounds_of(load, free, work):
    """Return the bounds of `figures_of`."""
    (usual, most), slack = figures_of(load, free, work), slack_of(load, free, work)
    return MEDIAN * usual + slack[0], SLOWEST * most + slack[1]


def breaches_of_any(load, record):
    """Check what holds under each load."""
    jobs, ran = list(enumerate(load.jobs)), record.ran
    refused = {n for n, outcome in record.failed.items() if outcome == "not run"}
    found = {
        "ran twice": [n for (n, _), count in ran.items() if count > 1],
        "ran though refused": [
            n for n in refused if ran[n, 0] and load.jobs[n].work.way != "nested"
        ],
        "never ended": [
            n for n, _ in jobs if n not in record.ended and n not in record.failed
        ],
        "ended without running": [
            n for n, job in jobs if n in record.ended and not ran[n, job.work.steps - 1]
        ],
    }
    breaches = [
        f"{law}: {dict(Counter(load.jobs[n].work.name for n in numbers))}"
        for law, numbers in found.items()
        if numbers
    ]
    return breaches + ["member_down: by load alone"] * bool(record.members_down)


def breaches_of_calm(load, record, free_run):
    """Compare a record with what `free_run` makes of its load.

    Work just catches a batch of the store or just misses it, so two runs without admission can
    differ widely. A breach counts only if it is one against a second such run, too. That has
    another order of tasks, and its bursts come as the manual allows: a few, and then the rest.
    """
    if not (breaches := breaches_beside(load, record, free_run(load))):
        return []
    jobs, together = [], Counter()
    for job in load.jobs:
        together[job.due] += 1
        jobs.append(job._replace(due=job.due + MOMENT * (together[job.due] > FEW)))
    other = free_run(replace(load, seed=load.seed + 2, jobs=jobs))
    return breaches_beside(load, record, other) and breaches


def breaches_beside(load, record, free):
    """Check that admission has made no work fail, and none markedly slower.

    A run within these bounds is also within those of a release that is slower than `free`.
    """
    breaches = breaches_of_any(load, record) + failures_beyond(load, record, free)
    if len(free.failed) > len(load.jobs) / 20:  # the comparison would show nothing
        breaches.append(
            f"unfit load: {Counter(free.failed.values())} without admission"
        )
    for work in load.works:
        figures, bounds = figures_of(load, record, work), bounds_of(load, free, work)
        rows = figures, bounds, figures_of(load, free, work)
        breaches += [
            f"{law}: {work} takes {ours:.3f} s, over {bound:.3f}; {theirs:.3f} without"
            for law, ours, bound, theirs in zip(
                ("median", "slowest"), *rows, strict=True
            )
            if ours > bound
            and (law == "slowest" or has_waited(load, record, free, work))
        ]
    return breaches


def has_waited(load, record, free, work):
    """Return whether the median is late even without the turns of other work.

    While that holds the loop, the host has no room. The bound of the slowest limits such turns.
    """
    ours, theirs = (
        median(own_times_of(load, r, work) or [inf]) for r in (record, free)
    )
    return ours == inf or ours > MEDIAN * theirs + slack_of(load, free, work)[0]


def failures_beyond(load, record, reference):
    failed = Counter(
        (load.jobs[number].work, outcome)
        for number, outcome in record.failed.items()
        if number not in reference.failed
    )
    return [f"failed: {n} of {work}, {why}" for (work, why), n in failed.items()]


def measures_of_spike(load, record):
    """Return each law's figure, and the least that it may be."""
    spike, *others = load.works
    window, times = SPIKE_END - SETTLED, times_of(load, record, spike)
    good = {number for number, seconds in times.items() if seconds <= load.timeout}
    goodput = sum(SETTLED <= record.ended[n] < SPIKE_END for n in good) * spike.cost
    least = GOODPUT[load.times] if spike.kind.is_durable else PLAIN_GOODPUT
    late = [n in good for n, job in enumerate(load.jobs) if job.due >= RECOVERED]
    measures = {"recovery": (sum(late) / len(late) if late else 1, 0.65 / 0.7)}
    if others and others[0].way in CALLS:
        count = sum(job.work == others[0] for job in load.jobs)
        measures["cheap calls"] = len(times_of(load, record, others[0])) / count, 1
    elif others:
        held, least = Counter(), least / 2
        for began, seconds, number in record.holds:
            if SETTLED <= began < SPIKE_END:
                held[load.jobs[number].work == spike] += seconds / window
        measures["share of calls"] = held[True], CALLS_SHARE
        measures["share of backlog"] = held[False], BACKLOG_SHARE
    # As with the other figures, more is better: 2 means half of the pause that is allowed.
    measures["pause"] = LONGEST_PAUSE / record.longest_pause, 1
    return {"goodput": (goodput / window, least)} | measures


def breaches_of_spike(load, record):
    """Check what must hold for each seed: safety, and that only calls fail."""
    works = (load.jobs[n].work for n in record.failed if n not in record.ended)
    lost = Counter(work.name for work in works if work.way not in CALLS)
    return breaches_of_any(load, record) + [f"backlog lost: {dict(lost)}"] * bool(lost)
