"""The laws of a mix, and what makes it markedly worse than on a release.

Each figure is a share, for which 1 is the best.
"""

from __future__ import annotations

from collections import Counter
from statistics import median

from tests.entities.overload.drawn_mixes import WINDOW
from tests.entities.overload.load_laws import GOODPUT, PLAIN_GOODPUT, QUIET
from tests.entities.overload.medians import shortfalls_of

BESIDE = 0.8
"""The share of the other calls that are answered, and of the due background work that runs."""

FEW = 8
"""So few open calls can leave one of two hosts idle."""

MARKEDLY, CHANCE = 0.75, 0.05
"""A figure is markedly worse if it is under this part of a release's, by more than chance."""

OUTCOMES = ("answered", "halfway", "not run", "unknown", None)


def calls_of(record, flow):
    return [made for made in record.calls if made.flow == flow.name]


def share(facts):
    return sum(facts) / len(facts) if facts else 1


def runs_of(mix, record, chore):
    """Return when each piece of a chore has run."""
    return [
        record.pieces.get((chore.name, f"{chore.name} {key}", number), [])
        for key in range(chore.keys)
        for number in range(len(mix.dues_of(chore, key)))
    ]


def goodput_of(mix, record):
    """Return the costly calls that were answered in time, as a share of the capacity."""
    costly = (flow for flow in mix.flows if flow.cost)
    good = sum(
        made.outcome == "answered"
        and made.ended - made.due <= flow.timeout
        and mix.settled <= made.ended < mix.end
        for flow in costly
        for made in calls_of(record, flow)
    )
    return min(good / WINDOW / mix.capacity, 1)


def is_exempt(mix):
    """Not promised: "Answers at capacity from a chain of calls across hosts of different kinds"."""
    return mix.is_split and not mix.is_calm


def least_goodput(mix):
    costly = mix.costly
    if is_exempt(mix) or (mix.hosts > 1 and 0 < costly.width <= FEW):
        return 0
    is_simple = len(costly.hops) == 1 and costly.hops[0].kind.is_durable
    return GOODPUT.get(mix.times, PLAIN_GOODPUT) if is_simple else PLAIN_GOODPUT


def pace_of(flow, record):
    """Return the time that a call needs, as a share of the time that it usually takes."""
    needed = sum(hop.cost + hop.wait for hop in flow.hops)
    times = [made.ended - made.due for made in calls_of(record, flow) if made.ended]
    return (needed + QUIET) / (median(times or [needed]) + QUIET)


def measures_of_mix(mix, record):
    """Return each law's figure, and the least that it may be."""
    measures, least = {}, 1 if mix.is_calm else BESIDE
    if mix.is_calm:
        measures["pace"] = pace_of(mix.costly, record), 0
    else:
        measures["goodput"] = goodput_of(mix, record), least_goodput(mix)
    for flow in mix.flows if mix.is_calm else mix.beside:
        answered = [made.outcome == "answered" for made in calls_of(record, flow)]
        measures[f"{flow.name} calls"] = share(answered), least
    if len(hops := mix.costly.hops) > 1:
        begun = [made.ran for made in calls_of(record, mix.costly) if made.ran]
        measures["whole chains"] = share([hops[-1].name in ran for ran in begun]), 0
    for chore in mix.chores:
        runs = runs_of(mix, record, chore)
        in_time = [bool(times) and times[0] < mix.end for times in runs]
        measures[f"{chore.name}s"] = share(in_time), BESIDE
    return measures


def breaches_of_mix(mix, record):
    """Check what must hold for each seed: safety, and below the capacity also the figures."""
    found = {
        "ran twice": [c.flow for c in record.calls if c.ran.total() > len(c.ran)]
        + [piece[0] for piece, times in record.pieces.items() if len(times) > 1],
        "ran though refused": [
            c.flow for c in record.calls if c.outcome == "not run" and c.ran
        ],
        "never ended": [c.flow for c in record.calls if c.outcome is None]
        + [c.name for c in mix.chores for runs in runs_of(mix, record, c) if not runs],
        "failed": [c.outcome for c in record.calls if c.outcome not in OUTCOMES],
        "member_down": ["by load alone"] * record.members_down,
    }
    breaches = [f"{law}: {dict(Counter(of))}" for law, of in found.items() if of]
    return breaches + shortfalls_of(measures_of_mix(mix, record)) * mix.is_calm


def measures_against(release, mix, record, old=None):
    """Return each figure, and the least that is not markedly worse than in a release's record.

    Without the record `old`, the release counts as perfect.
    """
    theirs = old and measures_of_mix(mix, old)
    exempt = ("goodput", "whole chains") if is_exempt(mix) else ()
    return {
        f"{law} against {release}": (
            ours,
            MARKEDLY * (theirs[law][0] if old else 1) - CHANCE,
        )
        for law, (ours, _) in measures_of_mix(mix, record).items()
        if law not in exempt
    }
