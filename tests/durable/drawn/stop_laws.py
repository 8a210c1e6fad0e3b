"""The laws of the rules that make a saga stuck, or hold a step.

Each stop comes just where its rule says. That it loses nothing is left to all other laws, which
judge the program after `on_call.py` has corrected it.
"""

from __future__ import annotations

from itertools import combinations

from .laws import awaited
from .programs import BRANCHING, VERBS, is_inside
from .tails import (
    blocks_of,
    has_expired,
    is_ordered,
    is_stop,
    is_timed_out,
    is_unclear,
    tail_verbs,
)


def stops_are_due(journal):
    """Nothing is stuck or held without the reason that its error gives."""
    for stop in journal.all("stopped"):
        if not _REASONS[stop.value](journal, stop):
            yield f"the rule {stop.value!r} has stopped {stop.name} without its reason"


def _has_branches(journal, reached, final):
    """Return whether a verb or its final step may run beside other branches."""
    program = journal.program
    may_have_stragglers = program.loop == "asyncio" and any(
        program.runs_around(block)[0] == reached.run
        and any(entry.at < reached.at for entry in journal.all("reached", block))
        for block in journal.names("first") + journal.names("gather")
        if program.node(block).form == "first" or journal.leaves_branches(block)
    )
    return may_have_stragglers or any(
        blocks_of(program, entry, BRANCHING) for entry in (reached, final)
    )


def _follows_final(journal, stop):
    program = journal.program
    if program.runs_around(stop.run):
        return False
    is_beside_final = any(
        journal.all("returned", final)
        and not is_ordered(program, final, stop.name)
        and journal.first("returned", final).at < stop.at
        for final in journal.finals(stop.run)
        if final != stop.name
    )
    return is_beside_final or any(
        is_unclear(program, reached) or _has_branches(journal, reached, final)
        for reached, final in tail_verbs(journal)
        if reached.name == stop.name
    )


def _is_in_cycle(journal, stop):
    program, line = journal.program, journal.program.entity_of(stop.run)
    is_awaited = any(
        program.entity_of(r) == line for r in awaited(journal, stop.run, stop)
    )
    return is_awaited and not (
        program.is_reentrant or _is_blank(journal, stop.run, stop)
    )


def _is_blank(journal, run, now):
    """Return whether a run has only slept, and started one child."""
    reached = {e.name for e in journal.all("reached") if e.run == run and e.at < now.at}
    forms = [journal.program.node(name).form for name in reached]
    return [
        form for form in forms if form in (*VERBS, "timeout") and form != "sleep"
    ] == ["child"]


def _values(journal, event, name):
    return {entry.value for entry in journal.all(event, name)}


_REASONS = {
    "argument": lambda j, stop: j.program.node(stop.name).changes == "record",
    "price": lambda j, stop: len(_values(j, "gives", stop.name)) > 1,
    "function": lambda j, _: any(one.undos == "refund" for one in j.program.releases),
    "child": lambda j, stop: j.is_unsaid(stop.name),
    "tail": _follows_final,
    "cycle": _is_in_cycle,
    "timer": lambda j, stop: any(is_inside(n, stop.run) for n in j.names("nap")),
}


def _is_decided(journal, reached):
    """Return whether a correction, an operator or another branch may have ended a verb's tail."""
    name, last = reached.name, journal.all("reached", reached.name)[-1]
    stops = [
        e for e in journal.all("returned") if e.start == last.start and e.at < last.at
    ]
    stops = [e for e in stops if is_stop(journal, e.name)] + journal.stops("tail")
    return journal.all("operator", reached.run) or any(
        one.name == name or not is_ordered(journal.program, one.name, name)
        for one in stops
        if one.run == reached.run
    )


def unclear_tails_stop(journal):
    """What a cancel may or may not wait for after a final step never begins, but in a child."""
    for reached, final in tail_verbs(journal):
        is_root = not journal.program.runs_around(reached.run)
        is_refused = is_root and is_unclear(journal.program, reached)
        has_passed = journal.begin_of(reached.name) or journal.outcomes(reached.name)
        if is_refused and has_passed and not _is_decided(journal, reached):
            yield f"{reached.name} has followed the final step {final.name}"


def _is_ended_beside_branches(journal, reached, final):
    """Return whether a cancel or a deadline may have ended a run before a verb, due to branches.

    The run need not have been stuck there, and only a replay for its cleanup may reach the verb.
    """
    timeouts = blocks_of(journal.program, reached, ["timeout"])
    has_cause = journal.may_be_cancelled(reached.run) or any(
        has_expired(journal, block) for block in timeouts
    )
    has_begun = journal.begin_of(reached.name)
    return has_cause and not has_begun and _has_branches(journal, reached, final)


def tails_finish(journal):
    """A final step that has returned is followed by its whole tail, whatever cancels it.

    Only the deadline of a `run.timeout` that begins in the tail does not wait for it. Nor
    need a verb begin if it or the final step runs beside other branches.
    """
    program = journal.program
    for reached, final in tail_verbs(journal):
        is_root = not program.runs_around(reached.run)
        is_beside = blocks_of(program, final, BRANCHING)
        is_due = is_root or not (is_beside or is_unclear(journal.program, reached))
        is_chosen = (
            _is_decided(journal, reached)
            or is_timed_out(journal, reached, final)
            or _is_ended_beside_branches(journal, reached, final)
        )
        if is_due and not (is_chosen or journal.outcomes(reached.name)):
            yield f"{reached.name} is skipped after the final step {final.name}"


def unsaid_children_stop(journal):
    """A saga with undos gets no outcome of a child whose final step has acted, until it says more."""
    program = journal.program
    for name in journal.names("child"):
        has_undos = program.node(program.runs_around(name)[0]).kind == "undo"
        has_passed = has_undos and journal.outcomes(name)
        if has_passed and journal.is_unsaid(name) and not is_stop(journal, name):
            yield f"the final step in {name} has not stopped its parent"


def arguments_are_copies(journal):
    """Neither the method nor a later try sees what a try has changed in its arguments.

    A try that has changed its record is held.
    """
    for end in journal.all("ended"):
        is_chosen = journal.may_be_cancelled(end.run) or journal.is_disturbed(end, end)
        if end.value == "changed" and not (
            journal.all("stopped", end.name) or is_chosen
        ):
            yield f"{end.name} has changed its record, and is not held"
    for entry in journal.all("read"):
        if entry.value:
            yield f"{entry.name} has seen the change {entry.value}"


def undos_keep_their_values(journal):
    """An undo has the function and the price of its step's last try. If the tries differ, it is held."""
    for undo in journal.all("undo is"):
        tries = journal.all("priced", undo.name)
        is_held = any(stop.at < undo.at for stop in journal.all("stopped", undo.name))
        if tries and journal.outcomes(undo.name) and undo.value != tries[-1].value:
            yield f"the undo of {undo.name} has got {undo.value}, not {tries[-1].value}"
        prices = {entry.value[1] for entry in tries} | {undo.value[1]}
        if len(prices) > 1 and not is_held:
            yield f"the undo of {undo.name} has run unasked after the prices {prices}"


def overlaps_are_requested(journal):
    """Without `reentrant=True`, no run begins beside an earlier one that could lose an update.

    A child passes only its ancestor, a run that has done nothing else, or one that is retried.
    """
    program = journal.program
    runs = [run for run in journal.runs() if program.node(run).queue]
    for earlier, later in combinations(() if program.is_reentrant else runs, 2):
        hook, begin = journal.first("hook", earlier), journal.begin_of(later)
        if program.entity_of(earlier) != program.entity_of(later) or (
            hook and hook.at < begin.at
        ):
            continue
        is_retried = any(entry.at < begin.at for entry in journal.all("retry", earlier))
        if not (
            is_inside(later, earlier)
            or is_retried
            or _is_blank(journal, earlier, begin)
        ):
            yield f"{later} has passed {earlier} unasked"


def timers_stop(journal):
    """A saga does not get past a timer of the loop outside of its steps."""
    for entry in journal.all("overslept"):
        yield f"{entry.name} has waited by a timer that no replay knows"


STOP_LAWS = (
    stops_are_due, unclear_tails_stop, tails_finish, unsaid_children_stop, arguments_are_copies,
    undos_keep_their_values, overlaps_are_requested, timers_stop,
)  # fmt: skip
