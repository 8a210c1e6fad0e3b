"""Judges a ledger. Each check has the name of the promise that it guards."""

from __future__ import annotations

from collections import defaultdict
from itertools import combinations
from math import inf
from typing import NamedTuple

from clusterkit import Config
from tests.core.casts.excuses import MAX_POISON, excuses
from tests.core.casts.history import DRAIN, UNDER_WAY, History
from tests.core.casts.programs import ECHO
from tests.core.casts.refusals import (
    has_timed_out_in_a_pause,
    is_long_poll_in_a_move,
    may_be_refused,
    may_fail,
)
from tests.promises import STRICT, Promise

QUICK = 0.5
"""Seconds that all `terminate`s of a node may take together, and still be quick."""


class Breach(NamedTuple):
    promise: str
    text: str

    def __str__(self):
        return f"{self.promise}: {self.text}"

    def quoted(self):
        """Return the breach with the words of the manual."""
        return f"{self}\n{PROMISES.get(self.promise) or 'This asks for more than the manual.'}"


def judge(ledger):
    """Return the first breach of each promise."""
    history = History(ledger)
    checks = [check for check, promise in CHECKS.items() if promise or STRICT]
    found = ((check.__name__, next(check(ledger, history), None)) for check in checks)
    return [Breach(name, text) for name, text in found if text]


def begun_at_most_once(ledger, _history):
    """Delivery: an accepted cast is begun at most once, and a refused one never."""
    for cast in ledger.casts.values():
        if cast.times > (not cast.error):
            yield f"{cast} began {cast.times} times, and its sender got {cast.error or None}"


def begun_in_order(ledger, history):
    """Delivery: casts begin in their sender's order. Entities: while the owner stays."""
    for first, second in _overtaken(ledger):
        if not history.has_moved(first.to, first.tried, first.begun):
            yield f"#{second.number} overtook {first}"


def returned_casts_keep_their_order(ledger, history):
    """Shutdown: casts that hosts return as they end together reach the next owner in order."""
    for first, second in _overtaken(ledger):
        if any(
            second.accepted < since - UNDER_WAY and run.ended < first.begun
            for since, _, run in history.absences(first.to)
            if not history.has_moved_with(first, run)
        ):
            yield f"#{second.number} overtook {first}"


def _overtaken(ledger):
    """Yield each cast with a later one of its sender that began before it."""
    flows = defaultdict(list)
    for cast in (cast for cast in ledger.casts.values() if cast.times):
        by, to = cast.sender, (cast.to, cast.life.copy, cast.event)
        flows[by.name, by.life and by.life.copy, by.run, to].append(cast)
    for first, second in (p for flow in flows.values() for p in combinations(flow, 2)):
        if first.accepted_step < second.step and second.begun_step < first.begun_step:
            spec = ledger.program.actor(first.to)
            # Concurrent handlers that start together take their first steps in any order.
            is_loose = spec.concurrent if spec else first.event == "bounce"
            if not is_loose or (ledger.is_simulated and second.begun < first.begun):
                yield first, second


def no_deadlock(ledger, _history):
    """Backpressure: a cycle of waits does not block, so all work ends after the events."""
    if ledger.stuck:
        yield f"{ledger.stuck[0]} waits for ever"


def nobody_given_up(ledger, _history):
    """Delivery: neither kept casts nor another's short outage end an actor for good."""
    for event, fields in ledger.logged:
        if event == "actor_gave_up" and fields.get("reason") != "it was being stopped":
            yield f"{fields.get('actor')} was given up after {fields.get('error')}"


def no_refusal(ledger, history):
    """Backpressure: under the policy `wait`, a living receiver refuses no cast."""
    for cast in ledger.casts.values():
        if cast.error and not may_be_refused(history, cast):
            waited = cast.refused - cast.tried
            yield f"{cast} got {cast.error} after {waited:.2f} s"


def calls_are_answered(ledger, history):
    """Delivery: a cast's handler waits out a full or restarting callee.

    And a crash by a kept cast fails no queued call.
    """
    for call in ledger.calls:
        if call.error and not call.waits and not may_fail(history, call):
            yield f"the call from {call.sender.name} to {call.to} got {call.error}"


def moves_wait_for_calls(ledger, history):
    """Shutdown: a move cuts no concurrent call whose timeout fits into its time."""
    allowed = is_long_poll_in_a_move, has_timed_out_in_a_pause, may_fail
    for call in ledger.calls:
        if call.error and call.waits and not any(e(history, call) for e in allowed):
            waited = call.ended - call.began
            yield f"a call to {call.to} got {call.error} after {waited:.2f} of {call.timeout} s"


def handled_to_its_end(ledger, history):
    """Delivery: each lost cast has raised, or a node has dropped it as the law allows."""
    lost = [c for c in history.casts if c.is_lost and c.outcome != "raised"]
    drops = [report for report in ledger.reports if report.fate == "dropped"]
    for to in sorted({cast.to for cast in lost}):
        casts = [cast for cast in lost if cast.to == to]
        given = [report for report in drops if report.to == to.partition("@")[0]]
        for cast in casts:
            if not any(excuses(history, report, cast) for report in given):
                yield f"{cast} was lost; no excuse: {sorted({r.reason for r in given})}"
        n = sum(r.n for r in given if any(excuses(history, r, c) for c in casts))
        if n < len(casts):
            yield f"{len(casts)} casts to {to} were lost, and {n} have an excuse"


def returns_are_needed(ledger, history):
    """Shutdown: a node returns casts for lack of time only if its work does not fit."""
    for report in ledger.reports:
        is_claimed = (report.fate, report.reason) == ("returned", "out_of_time")
        if is_claimed and not (
            history.overran(report.run, report.at)
            or history.has_returned_only_new_casts(report)
        ):
            yield f"{report}, after {report.at - report.run.ending:.2f} s"


def losses_are_counted(ledger, history):
    """Delivery: each loss is counted, or logged as a crash that the program has asked for."""
    crashed = {f.get("actor") for event, f in ledger.logged if event == "actor_crashed"}
    crashed &= {a.name for a in ledger.program.actors if a.poison or a.outage}
    for cast in history.casts:
        if cast.outcome == "raised" and cast.to not in crashed:
            yield f"the crash of {cast} is not in the log, or not in the program"
    lost = sum(cast.is_lost and cast.outcome != "raised" for cast in history.casts)
    if (counted := sum(run.counted for run in ledger.runs)) < lost:
        yield f"{lost} casts were lost, and {counted} counted"


def loops_end_with_their_instance(ledger, _history):
    """Delivery: casts to oneself that `init` or a timer began end with the instance."""
    for cast in ledger.casts.values():
        is_kept = cast.event == "spin" and ledger.program.actor(cast.to).keep
        if is_kept and cast.times and cast.life is not cast.sender.life:
            yield f"{cast} reached the next instance, which has its own loop"


def poison_is_limited(ledger, history):
    """Delivery: after 20 crashes in a row, the other kept casts are dropped."""
    for spec in ledger.program.actors:
        # The first crash is not by a kept cast.
        if spec.poison and (n := history.crashes_in_a_row(spec.name)) > MAX_POISON + 1:
            yield f"{spec.name} crashed {n} times in a row"


def terminate_finishes(_ledger, history):
    """Shutdown: each actor runs `terminate`, which can still get an answer by cast."""
    for life in history.skipped_terminates():
        if not history.overran(life.run):
            yield f"terminate of {life.actor} was {'cut' if life.farewell else 'left out'}"


def quick_terminate_is_in_time(ledger, history):
    """Shutdown: a hanging handler or `init`, or work that fits, does not delay a quick `terminate`."""
    skipped, program = set(history.skipped_terminates()), ledger.program
    for life in ledger.lives:
        spec, run = program.actor(life.actor), life.run
        if life in skipped or inf > life.closed > run.ending + DRAIN:
            here = [other for other in program.actors if other.node == run.node]
            is_quick = sum(other.copies * other.closing for other in here) <= QUICK
            is_quick = is_quick and all(other.farewell != ECHO for other in here)
            is_idle = not any(cast.to == spec.name for cast in history.casts)
            if is_quick and is_idle and (STRICT or not history.has_too_much(run)):
                yield f"terminate of {life.actor} ended at {life.closed - run.ending:.2f} s"


def shutdowns_end_in_time(ledger, _history):
    """Shutdown: both phases take one and a half `drain_timeout`, last writes a quarter."""
    most = DRAIN * (1.5 + 0.25 * ledger.program.store) + 0.1
    for run in ledger.runs if ledger.is_simulated else ():
        if run.ended < inf and run.ended - run.ending > most:
            yield f"{run.node} took {run.ended - run.ending:.2f} s to end"


def values_are_kept(_ledger, history):
    """Shutdown: an entity keeps its value if there is a store or another host."""
    for change, made in history.lost_changes():
        if not any(map(history.overran, history.runs_of(made.to))):
            yield f"{made.to} has forgotten {change}"


def timers_go_on(_ledger, history):
    """Shutdown: the next host starts an entity with a timer, without a message."""
    for name, copy in history.lost_timers():
        if not any(map(history.overran, history.runs_of(name))):
            yield f"the timer of {history.program.address(name, copy)} has stopped"


def mailboxes_are_bounded(ledger, _history):
    """Backpressure: a full mailbox takes no more than an allowance from each sender.

    A serial handler on the same node has none, unless it closes a cycle or its node ends.
    """
    program, config = ledger.program, Config(**dict(ledger.program.config))
    allowance = config.outbox_messages + 2 * config.window_records
    has_cycle = any(spec.back for spec in program.actors)
    senders = defaultdict(set)
    for cast in ledger.casts.values():
        senders[cast.to].add(cast.sender.name)
    for spec in program.actors:
        most = 2 * spec.mailbox + 4  # calls, and the messages of timers
        for name in senders[spec.name]:
            other = program.actor(name)
            waits = other and other.node == spec.node and not other.concurrent
            ends = any(
                event.node == spec.node and event.kind != "cut"
                for event in program.events
            )
            most += 1 if waits and not (has_cycle or ends) else allowance
        if not spec.later and ledger.longest[spec.name] > most:
            yield f"{spec.name} had {ledger.longest[spec.name]} messages, not {most}"


def healthy_members_live(ledger, _history):
    """Members: if neither of two nodes was cut off, one is dead to the other only after a stop."""
    for at, observer, name in ledger.deaths:
        faults = (min(r.cut_off, r.ending) for r in ledger.runs if r.node == name)
        if at < min(observer.cut_off, *faults):
            yield f"{observer.node} took {name} for dead at {at:.2f} s"


LAW = Promise("cast-is-handled")

FITTING_WORK = Promise("shutdown-loses-no-work")

CHECKS = {
    begun_at_most_once: LAW,
    begun_in_order: LAW,
    returned_casts_keep_their_order: None,  # the manual promises none across a move
    no_deadlock: LAW,
    nobody_given_up: Promise("few-crashes-tolerated"),
    no_refusal: Promise("backpressure"),
    calls_are_answered: Promise("call-from-cast-waits"),
    moves_wait_for_calls: Promise("restart-is-a-pause"),
    handled_to_its_end: LAW,
    losses_are_counted: Promise("lost-cast-leaves-trace"),
    loops_end_with_their_instance: Promise("casts-survive-crash"),
    poison_is_limited: None,  # the count is tuning
    returns_are_needed: FITTING_WORK,
    terminate_finishes: FITTING_WORK,
    quick_terminate_is_in_time: Promise("terminate-in-time", "terminate-despite-hang"),
    values_are_kept: FITTING_WORK,
    timers_go_on: Promise("timer-survives-move"),
    shutdowns_end_in_time: None,  # the manual allows twice `drain_timeout`
    mailboxes_are_bounded: None,  # its bound is below that of the manual
    healthy_members_live: Promise("return-spares-healthy-members"),
}

PROMISES = {check.__name__: promise for check, promise in CHECKS.items()}
