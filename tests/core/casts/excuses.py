"""Checks a node's reason for a dropped or returned cast against the law's exceptions.

The node says when and why. The ledger says whether the program has given it cause.

No program kills a process, breaks a client's connection or cuts a link for long (the
first exception), or chooses `drop_oldest` (the sixth). So these two excuse nothing.
"""

from __future__ import annotations

from math import inf

from tests.core.casts.history import DRAIN, MOVE, UNDER_WAY

MAX_POISON = 20
"""Crashes in a row after which an actor's other kept casts are dropped."""


def excuses(history, report, cast):
    """Return whether a report of a drop may be about a cast, and the law allows that."""
    is_about = cast.tried <= report.at and bool(cast.times) == (report.reason == "cut")
    allowed = ALLOWED.get(report.reason, ())
    return is_about and any(each(history, report, cast) for each in allowed)


def instance_ended(history, _report, cast):
    """2. Its instance ends first. With `keep_casts`, only its own loop ends with it."""
    spec, is_loop = history.program.actor(cast.to), cast.event == "spin"
    life = cast.sender.life if is_loop else cast.life
    may_end = spec and history.may_restart(spec) and (is_loop or not spec.keep)
    return may_end or (life and life.crashed < inf)


def crashed_too_often(history, _report, cast):
    """2. Kept casts outlast only "a few" crashes."""
    return history.crashes_in_a_row(cast.to) >= MAX_POISON


def nobody_was_left(history, report, cast):
    """3. Its receiver has ended for good, or its sender ends while the receiver is away.

    If its work fits, a node has to handle what it had before its shutdown, and what a
    client has left with it while it was at work.
    """
    spec = history.program.actor(cast.to)
    load = [other.size for other in history.casts if other.to == cast.to]
    may_be_slowed = any(load) or (spec and len(load) > spec.mailbox)
    for run in history.ends_that_strand(cast):
        had_it = cast.accepted < run.ending - UNDER_WAY and not may_be_slowed
        was_left = run is report.run and history.was_at_work(run, cast)
        if history.overran(run) or not (had_it or was_left):
            return True
    return False


def time_ended(history, report, cast):
    """4. A shutdown or move runs out of time, while the cast runs or cannot go back."""
    run = report.run
    if not cast.times:
        is_kept = cast.sender.run is run or history.has_moved_with(cast, run)
        return is_kept and history.overran(run)
    is_long = cast.ended - cast.begun >= MOVE - UNDER_WAY
    is_moved = is_long and history.has_moved(cast.to, cast.begun, cast.ended - MOVE + 1)
    is_new = history.is_new(cast) and cast.ended >= run.ending + DRAIN
    return is_moved or is_new or history.overran(cast.life.run, cast.ended)


def receiver_had_stopped(history, report, cast):
    """5. It comes from work that began during a shutdown, and its receiver has stopped."""
    if history.is_told_of_stop(cast):
        return False
    is_new = cast.event == "spin" or history.may_find_stopped(cast)
    return is_new and cast.sender.run is report.run and report.run.ending <= report.at


AT_AN_END = nobody_was_left, time_ended, receiver_had_stopped

ALLOWED = {
    "actor_ended": (instance_ended, *AT_AN_END),
    "crash_loop": (crashed_too_often,),
    "cut": (instance_ended, time_ended),
    "undelivered": (nobody_was_left, time_ended),
    **dict.fromkeys(("stopped", "no_actor", "out_of_time"), AT_AN_END),
}
"""The exceptions under which a node may drop a cast, by the reason that it gives."""
