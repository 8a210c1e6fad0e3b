"""Judges a history by what the callers were told, and by what the actors have noted.

A kill or a partition excuses some losses, but only near its time; see `Fault`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import pairwise
from math import inf
from typing import NamedTuple

from tests.promises import STRICTER, Promise

PROMISES = {
    "call ran twice": [Promise("pool-call-runs-once")],
    "worker had two calls": [Promise("pool-call-runs-once")],
    "wrong answer": [Promise("call-ends-in-time")],
    "refused call ran": [Promise("not-run-is-retryable")],
    "crash failed another call": [Promise("pool-bad-request-fails-alone")],
    "call failed": [
        Promise("pool-survives-rolling-restart", "pool-bad-request-fails-alone")
    ],
    "workers missing": [Promise("pool-finds-free-worker")],
    "two singletons": [Promise("one-entity-per-key")],
    "singleton lost its state": [Promise("move-loses-nothing", "state-survives-bug")],
    "singleton stopped": [Promise("always-runs", "always-older-copy-stays")],
    "singleton not subscribed": [Promise("always-runs")],
    "timer lost": [Promise("timer-travels")],
    "timer fired twice": [Promise("timer-travels")],
    "timer early": [Promise("timer-travels")],
    "void timer fired": [Promise("timer-travels")],
    "cancelled timer fired": [Promise("cancelled-timer-never-arrives")],
    "late": STRICTER,
}

RECOVERY = 15.0
"""Seconds after the end of a fault in which the hosts may still disagree."""

LONGEST_PAUSE = 3.0
"""Seconds by which a move or a crash may delay a tick or a timer."""


class Run(NamedTuple):
    host: str
    worker: str
    was_busy: bool


class Call(NamedTuple):
    number: int
    is_bad: bool
    began: float
    ended: float
    answer: object


class Tick(NamedTuple):
    at: float
    host: str
    instance: int
    count: int


@dataclass
class Timer:
    """A timer is *void* if the handler that has set it has crashed."""

    key: str
    set_at: float
    due: float
    is_void: bool
    cancelled_at: float = inf
    fired_at: list[float] = field(default_factory=list)


@dataclass
class Fault:
    """A kill or a partition. `spared` has the keys that ran on other hosts than a killed one."""

    kind: str
    began: float
    spared: frozenset[str] = frozenset()
    ended: float = inf


class History:
    """What has happened, in the seconds of `now`.

    Attributes:
        runs: By the number of a request, the workers that have begun it.
        next_tick: By singleton, whether its next tick shall "crash" or "exit".
        loners: The hosts that have not yet met the others.
        at_rest: When the last checks began, long after the last event.
        heard: The singletons that have got the one channel message, which is sent at rest.
        idle_workers: By how many the workers that took calls at rest fell short.
    """

    def __init__(self, now):
        self.now = now
        self.runs, self.calls = defaultdict(list), []
        self.ticks, self.exits = defaultdict(list), defaultdict(list)
        self.next_tick, self.heard, self.loners = {}, [], set()
        self.timers, self.faults = {}, []
        self.at_rest, self.idle_workers = inf, 0

    def note_timer(self, number, key, seconds, *, is_void):
        self.timers[number] = Timer(key, self.now(), self.now() + seconds, is_void)

    def faults_near(self, began, ended, key=None):
        """Return the kinds of the faults that may have hit a key, or any call, in a period."""
        return {
            fault.kind
            for fault in self.faults
            if fault.began <= ended
            and began <= fault.ended + RECOVERY
            and key not in fault.spared
        }

    def counts(self):
        return Counter(
            calls=len(self.calls),
            failed=sum(not c.is_bad and c.answer != c.number for c in self.calls),
            ticks=sum(map(len, self.ticks.values())),
            timers=len(self.timers),
            fired=sum(bool(timer.fired_at) for timer in self.timers.values()),
        )


def violations_of(history, singletons):
    """Return pairs of a kind in `PROMISES` and a text."""
    found = [*pool_violations(history)]
    for key in singletons:
        found += singleton_violations(history, key)
    for number, timer in history.timers.items():
        kinds = timer_violations(history, timer)
        found += [(kind, f"timer {number}: {timer}") for kind in kinds]
    return found


def pool_violations(history):
    for number, runs in history.runs.items():
        if len(runs) > 1:
            yield "call ran twice", f"request {number}: {runs}"
        if any(run.was_busy for run in runs):
            yield "worker had two calls", f"request {number}: {runs}"
    for call in history.calls:
        runs = history.runs.get(call.number)
        text = f"{call} ran as {runs}"
        if not isinstance(call.answer, Exception):
            if call.is_bad or call.answer != call.number:
                yield "wrong answer", text
        elif getattr(call.answer, "type", None) == "KeyError":
            if not call.is_bad:
                yield "crash failed another call", text
        elif runs and getattr(call.answer, "outcome", None) in {"not sent", "not run"}:
            yield "refused call ran", text
        elif not history.faults_near(call.began, call.ended):
            yield "call failed", text
    if history.idle_workers:
        yield "workers missing", f"{history.idle_workers} took no call at rest"


def singleton_violations(history, key):
    ticks = history.ticks[key]
    for earlier, later in pairwise(ticks):
        faults = history.faults_near(earlier.at, later.at, key)
        has_exited = any(earlier.at <= at <= later.at for at in history.exits[key])
        text = f"{key}: {earlier}, then {later}"
        if later.instance < earlier.instance and "partition" not in faults:
            yield "two singletons", text
        elif later.count != earlier.count + 1 and not (faults or has_exited):
            yield "singleton lost its state", text
        if later.at - earlier.at > LONGEST_PAUSE and not (faults or has_exited):
            yield "late", text
    if not ticks or ticks[-1].at < history.at_rest:
        yield "singleton stopped", f"{key}: the last tick is {ticks[-1:]}"
    elif (times := history.heard.count(key)) != 1:
        yield "singleton not subscribed", f"{key} has heard the message {times} times"


def timer_violations(history, timer):
    faults = history.faults_near(timer.set_at, timer.due + LONGEST_PAUSE, timer.key)
    if len(timer.fired_at) > 1:
        yield "timer fired twice"
    if not timer.fired_at:
        if not (timer.is_void or timer.cancelled_at < inf or faults):
            yield "timer lost"
        return
    fired_at = timer.fired_at[0]
    if timer.is_void:
        yield "void timer fired"
    if fired_at > timer.cancelled_at and "partition" not in faults:
        yield "cancelled timer fired"
    if fired_at < timer.due - 0.001:
        yield "timer early"
    if fired_at > timer.due + LONGEST_PAUSE and not faults:
        yield "late"
