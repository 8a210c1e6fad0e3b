"""The six exceptions of the law of casts, each as narrow as the ledger can tell.

No program kills a process, breaks a client's connection or cuts a link for long (the
first exception), or chooses `drop_oldest` (the sixth). So these two excuse nothing.
"""

from __future__ import annotations

from math import inf

from tests.core.casts.history import DRAIN, RETURNS_AT, UNDER_WAY
from tests.core.casts.programs import SPIN

MAX_POISON = 20
"""Crashes in a row after which an actor's other kept casts are dropped."""


def excuse_for(history, cast):
    """Return the exception under which a cast was lost, or None."""
    return next((each for each in EXCEPTIONS if each(history, cast)), None)


def has_crashed(history, cast):
    """Return whether a crash has ended its handler. The log has that, instead of a count."""
    spec = history.program.actor(cast.to)
    if cast.outcome == "raised":
        return bool(spec and (spec.poison or spec.outage))
    is_concurrent = cast.outcome == "cut" and spec and spec.concurrent
    return bool(is_concurrent and cast.life.crashed <= cast.ended)


def instance_ended(history, cast):
    """2. Its handler raises, or its instance ends first.

    Entities and `keep_casts` keep waiting casts, within their limits.
    """
    spec = history.program.actor(cast.to)
    if has_crashed(history, cast):
        return True
    if not spec or not spec.node or cast.outcome == "raised":
        return False
    if cast.outcome == "cut":
        is_plain = spec.concurrent and not spec.keep
        return is_plain and cast.ended >= history.restart_after(cast) - SPIN
    if cast.event == "spin" and history.has_ended(cast.sender.life):
        return True
    if spec.keep:
        return history.crashes_in_a_row(spec.name) >= MAX_POISON
    return inf > history.restart_after(cast) <= history.passed(cast)


def nobody_was_left(history, cast):
    """3. Its receiver has ended for good, or its sender ends while the receiver is away.

    The receiver has to handle what it had before its shutdown, and what a client has left
    with it while it was at work, if that fits.
    """
    made_in = cast.sender.run
    return not cast.times and any(
        made_in is not run
        and (until == inf or (cast.tried < until and made_in.ended <= until))
        and (
            not (history.had_arrived(cast, since) or history.was_left_with(cast, run))
            or history.overran(run)
        )
        for since, until, run in history.absences(cast.to)
    )


def time_ended(history, cast):
    """4. A shutdown's or move's time ends while it runs or cannot go back.

    Local and forwarded casts cannot.
    """
    if cast.outcome == "cut":
        if history.is_out_of_time(cast.life.run, cast.ended):
            return True
        if history.is_new(cast) and cast.ended >= cast.life.run.ending + DRAIN:
            return True
        is_long = cast.ended - cast.begun >= RETURNS_AT - UNDER_WAY
        is_moving = history.has_moved(cast.to, cast.begun, cast.ended - RETURNS_AT + 1)
        return is_long and is_moving and history.program.actor(cast.to).concurrent
    return not cast.times and any(
        (cast.sender.run is run or history.may_have_moved_with(cast, run))
        and cast.tried <= run.ended
        and run.ending <= history.passed(cast)
        and history.overran(run)
        for run in history.runs_of(cast.to)
    )


def receiver_had_stopped(history, cast):
    """5. Work that began during a shutdown casts to an actor that has stopped.

    No actor stops before the earlier casts of its node have ended. During a `terminate`,
    only the entities and the actors that were started later have stopped, if the
    work fits.
    """
    run, (origin, _) = cast.sender.run, history.origin(cast)
    if cast.times or run not in history.runs_of(cast.to) or not history.is_new(cast):
        return False
    if origin.code == "terminate":
        return history.is_upstream(origin, cast.to) or history.has_too_much(run)
    return not any(
        other.life.run is run and other.begun < run.ending < cast.accepted < other.ended
        for other in history.casts
        if other.life and other.event == "put" and other.outcome == "done"
    )


EXCEPTIONS = (instance_ended, nobody_was_left, time_ended, receiver_had_stopped)
