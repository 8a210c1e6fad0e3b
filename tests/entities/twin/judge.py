"""Judges what the users have seen. It knows no mechanism, only `excuses.py`."""

import math
from itertools import pairwise

from tests.entities.twin.features import FEATURES, PERIOD
from tests.promises import Promise

SETTLING = 6
"""The seconds after an event that still count as its pause."""

SLACK = 4
"""The seconds by which an effect may be late without a pause, as behind other requests."""

TAIL = 3 * PERIOD
"""The calm seconds at the end of a run, in which periodic work is counted."""

KINDS = (
    *("failed", "wrong answer", "overlap", "ended"),
    *("lost", "too often", "untimely", "gap", "wrong rate", "wrong view", "differs"),
)
PROMISES = dict.fromkeys(KINDS, (Promise("deployment-changes-nothing"),))


def violations_of(case, seen):
    """Return how one run differs from the model, each as a kind and a text."""
    if not seen.is_closed:
        return seen.surprises
    return [*seen.surprises, *requests(case, seen), *periods(case, seen), *views(seen)]


def differences(case, calm, twin):
    """Return how the lasting work of two runs differs in the end."""
    found = []
    for key, name in lasting(case, twin):
        one, other = runs_in_tail(calm, key, name), runs_in_tail(twin, key, name)
        if abs(one - other) > 1:
            found.append(f"{name} of {key:.12} ends with {other} runs, not {one}")
    for key, one in calm.offers.items():
        other = twin.offers[key]
        if is_singleton(case, key) and other != one:  # see `NOT_STARTED`
            found.append(f"the offer of {key:.12} has {other} providers, not {one}")
    return [("differs", text) for text in found]


def paused(seen, begin, end):
    """Return how many of these seconds belong to an event; see `PAUSE`."""
    return sum(
        max(0, min(end, last + SETTLING) - max(begin, first))
        for first, last in seen.pauses
    )


def requests(case, seen):
    for key, name in sorted({*seen.dues, *seen.times}):
        if name == "terminate" or name in periodic(case):
            continue
        times, dues = seen.times[key, name], seen.dues[key, name]
        what = f"{name} of {key:.12}"
        counts = f"{what} came {len(times)} times, not {len(dues)}"
        if len(times) > len(dues):
            yield "too often", counts
        elif len(times) < len(dues) and not is_lost_news(seen, name, dues[0]):
            yield "lost", counts
        for time, due in zip(times, dues, strict=False):
            late = time - due.at
            if not -0.1 < late < paused(seen, due.asked, time) + SLACK + 2 * case.init:
                yield "untimely", f"{what} came {late:+.1f} s from its time"


def is_lost_news(seen, name, due):
    """See `LOST_NEWS`."""
    return name.startswith("news") and paused(seen, due.asked, due.asked + 0.1)


def periodic(case):
    return [name for name in case.features if FEATURES[name].is_periodic]


def is_singleton(case, key):
    return case.always and key == case.keys[0]


def lasting(case, seen):
    """Yield each key and name of periodic work that has to go on; see `NOT_STARTED`."""
    for name in periodic(case):
        if name == "cron" or case.always:
            yield case.keys[0], name
        elif name == "beat" or case.idle == math.inf:
            for key in seen.first_asked:
                if not (name == "loop" and is_young_loop(seen, key)):
                    yield key, name


def is_young_loop(seen, key):
    """See `YOUNG_LOOP`."""
    return not seen.times[key, "loop"] and seen.first_asked[key] < seen.last_outage


def runs_in_tail(seen, key, name):
    return sum(time > seen.closed_at - TAIL for time in seen.times[key, name])


def periods(case, seen):
    for key, name in lasting(case, seen):
        what = f"{name} of {key:.12}"
        for first, last in pairwise(seen.times[key, name]):
            if last - first - paused(seen, first, last) > 2 * PERIOD + case.init:
                yield "gap", f"{what} has none from {first:.1f} to {last:.1f} s"
        if abs((runs := runs_in_tail(seen, key, name)) - TAIL / PERIOD) > 1:
            yield "wrong rate", f"{what} ran {runs} times in the last {TAIL} s"


def views(seen):
    for (key, view), counts in seen.views.items():
        real = {
            name: len(it) for (owner, name), it in seen.times.items() if owner == key
        }
        if view == "ledger":
            real.pop("terminate", None)  # `terminate` passes nothing on
        pairs = {
            name: (counts.get(name, 0), real.get(name, 0)) for name in counts | real
        }
        if odd := {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}:
            yield "wrong view", f"the {view} of {key:.12} has (there, outside) {odd}"
