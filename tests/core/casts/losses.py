"""Counts what a run has lost, in the same way for each version of the product."""

from __future__ import annotations

from collections import Counter
from math import inf

from tests.core.casts.arrival import had_arrived
from tests.core.casts.history import UNDER_WAY, History


def losses_of(ledger):
    """Return the number of losses by kind, without the meant differences."""
    history = History(ledger)
    casts = [cast for cast in history.casts if cast.is_lost and cast.event != "spin"]
    calls = [call for call in ledger.calls if call.error]
    found = {
        "casts": [c for c in casts if not any(m(history, c) for m in MEANT_FOR_CASTS)],
        "calls": [c for c in calls if not any(m(history, c) for m in MEANT_FOR_CALLS)],
        "values": list(history.lost_changes()),
        "timers": history.lost_timers(),
        "terminates": list(history.skipped_terminates()),
    }
    return +Counter({kind: len(lost) for kind, lost in found.items()})


# The meant differences, each with its reason. What they describe counts for no version.


def cast_for_a_node_that_is_ending_or_away(history, cast):
    """It is accepted and kept for the next run, and lost if that or its sender is missing.

    Raising would crash handlers at each restart, waiting would freeze them, and a node
    that lets work in is never done.
    """
    closed = cast.sender.run.ended + UNDER_WAY
    return not cast.times and any(
        not (history.was_at_work(run, cast) and had_arrived(history, cast, closed))
        for run in history.ends_that_strand(cast)
        if run.ending - UNDER_WAY <= cast.accepted
    )


def cast_that_a_full_mailbox_has_kept_at_its_sender(history, cast):
    """It arrives as new work, so a node that never returns does not handle it."""
    spec = history.program.actor(cast.to)
    is_choked = spec and spec.node not in ("", cast.sender.run.node) and not cast.times
    return is_choked and any(
        until == inf and not had_arrived(history, cast, since)
        for since, until, _ in history.absences(cast.to)
    )


def cast_by_new_work_within_an_ending_node(history, cast):
    """It may meet an actor that has stopped. That depends on the moment of the stop.

    The casts of `terminate` do count.
    """
    origin = history.origin(cast).sender
    is_local = cast.sender.run in history.runs_of(cast.to)
    return is_local and origin.code != "terminate" and history.is_new(cast)


def call_to_a_node_that_is_ending_or_away(history, call):
    """Outside of handlers it may fail. A node that finishes its work is away for longer."""
    is_absent = history.is_absent(call.to, call.began, call.began + UNDER_WAY)
    is_gone = history.is_gone(call.to, call.began + UNDER_WAY)
    return is_gone or (is_absent and call.sender.code == "outside")


def call_from_outside_whose_own_node_ends(history, call):
    """A node waits only for handlers, so the answer arrives only if it is slow to end."""
    run = call.sender.run
    is_queued_here = history.node_of(call.to) == run.node and call.began < run.ending
    is_ending = call.sender.code == "outside" and run.ending <= call.ended
    return is_ending and not is_queued_here


def call_by_new_work_within_an_ending_node(history, call):
    """As for its casts: it may meet an actor that has stopped."""
    cause, is_local = call.sender.cause, call.sender.run in history.runs_of(call.to)
    return is_local and cause and cast_by_new_work_within_an_ending_node(history, cause)


MEANT_FOR_CASTS = (
    cast_that_a_full_mailbox_has_kept_at_its_sender,
    cast_for_a_node_that_is_ending_or_away,
    cast_by_new_work_within_an_ending_node,
)
MEANT_FOR_CALLS = (
    call_by_new_work_within_an_ending_node,
    call_to_a_node_that_is_ending_or_away,
    call_from_outside_whose_own_node_ends,
)
