"""Finds the *tail* of a final step: what follows it, up to a place where a cancel may stop the saga."""

from __future__ import annotations

from .programs import BRANCHING, VERBS, is_inside


def is_ordered(program, one, other):
    """Return whether two nodes of a run are in no different branches."""
    shared = next(b for b in program.blocks_around(one) if is_inside(other, b))
    return program.node(shared).form not in BRANCHING


def blocks_of(program, entry, forms):
    """Return the blocks of some forms that are around a node in its own run."""
    blocks = (b for b in program.blocks_around(entry.name) if is_inside(b, entry.run))
    return [block for block in blocks if program.node(block).form in forms]


def is_stop(journal, name):
    """Return whether a cancel takes effect at a node."""
    node = journal.program.node(name)
    is_settled = any(stop.value == "child" for stop in journal.all("stopped", name))
    return (
        node.form in ("sleep", "until")
        or node.undo
        or node.final is False
        or is_settled
    )


def final_before(journal, reached):
    """Return the entry in which the final step has returned whose tail a node is in; or None."""
    program = journal.program
    for entry in reversed(journal.entries[: reached.at]):
        if entry.start != reached.start or program.node(entry.name).form not in VERBS:
            continue
        if is_ordered(program, entry.name, reached.name):
            if entry.event == "returned" and program.node(entry.name).final:
                return entry
            if entry.event == "reached" and is_stop(journal, entry.name):
                return None
    return None


def may_be_in_tail(journal, began):
    """Return whether a cancel or a deadline may have to wait for a try."""
    reached = [e for e in journal.all("reached", began.name) if e.at < began.at][-1]
    return not is_stop(journal, began.name) and final_before(journal, reached)


def is_unclear(program, reached):
    """Return whether a verb in the tail of a final step is one that makes its saga stuck."""
    node = program.node(reached.name)
    return node.form == "child" or node.final or blocks_of(program, reached, BRANCHING)


def has_expired(journal, block):
    """Return whether a `run.timeout` has come to its deadline."""
    deadline = (
        journal.first("reached", block).time + journal.program.node(block).seconds
    )
    is_late = any(cut.time >= deadline for cut in journal.all("cut", block))
    return is_late or any(
        e.value in ("expired", "DeadlinePassed") for e in journal.outcomes(block)
    )


def is_timed_out(journal, reached, final):
    """Return whether a verb is in a `run.timeout` that has begun after a final step, and expired."""
    timeouts = blocks_of(journal.program, reached, ["timeout"])
    return any(
        has_expired(journal, b) for b in timeouts if not is_inside(final.name, b)
    )


def tail_verbs(journal):
    """Yield each entry that reaches a verb in a tail, with that of its final step."""
    program = journal.program
    runs = {
        entry.run for entry in journal.all("returned") if program.node(entry.name).final
    }
    for entry in journal.all("reached"):
        node = program.node(entry.name)
        is_verb = entry.run in runs and node.form in ("step", "update", "child")
        may_follow = is_verb and not node.undo and node.final is not False
        if may_follow and (final := final_before(journal, entry)):
            yield entry, final


def is_refused_at(journal, now):
    """Return whether the run of an entry has just come to a verb that makes it stuck.

    That cuts its other branches. If a cancel then ends the run, it is never listed or logged.
    """
    program = journal.program
    return not program.runs_around(now.run) and any(
        reached.run == now.run
        and 0 <= now.time - reached.time <= 0.002
        and is_unclear(program, reached)
        and not journal.begin_of(reached.name)
        for reached, _ in tail_verbs(journal)
    )
