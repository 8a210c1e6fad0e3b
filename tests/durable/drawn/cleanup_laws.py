"""The laws of a saga's cleanup: under `finally`, in an `__aexit__`, or handling a cancellation."""

from __future__ import annotations

from .laws import MOMENT
from .ledger import logged
from .programs import BRANCHING, VERBS, is_inside
from .tails import has_expired, is_refused_at

WORK = ("began", "acted")


def _blocks(journal):
    """Yield each block with a cleanup that a saga has reached, with that saga."""
    program = journal.program
    for block in journal.names("cleanup"):
        if program.node(run := program.runs_around(block)[0]).kind != "task":
            yield block, run


def _has_begun(journal, body):
    """Return whether a block may have left something to clean up."""
    names = [e.name for e in journal.all("began")] + journal.runs()
    names += [name for state in journal.states for name in state.updates]
    return any(is_inside(name, body) for name in names)


def _verbs(name, node):
    """Yield the names of the verbs in a part of a cleanup."""
    if node.form in VERBS:
        yield name
    inner = {
        "timeout": [f"{name}.body"],
        "each": [f"{name}.item{number}" for number in range(node.items)],
    }
    for block in inner.get(node.form, [name]):
        for part in node.parts:
            yield from _verbs(f"{block}.{part.id}", part)


def _missing(journal, block):
    """Return the verbs of a cleanup that have no outcome, but for those that it cuts itself."""
    program = journal.program
    exits = [part for part in program.node(block).parts if part.is_exit]
    verbs = [v for part in exits for v in _verbs(f"{block}.exit.{part.id}", part)]
    return [
        verb
        for verb in (verbs if exits else [f"{block}.cleanup"])
        if not journal.outcomes(verb)
        if not any(is_inside(b, block) for b in _expired_around(journal, verb))
    ]


def _expired_around(journal, name):
    blocks = journal.program.blocks_within_run(name)
    timeouts = {*journal.names("timeout")}
    return [b for b in blocks if b in timeouts and has_expired(journal, b)]


def _was_stuck(journal, run):
    name = "/".join(journal.program.entity_of(run))
    marks = f"actor={name} ", f"task_stuck entity={name} "
    is_refused = any(
        is_refused_at(journal, cut) for cut in journal.all("cut", f"{run}.body")
    )
    is_logged = any(mark in e.value for e in journal.all("log") for mark in marks)
    return journal.all("bug") or is_refused or is_logged


def _was_in_branch(journal, block, verb):
    """Return whether a cleanup had started the branches around a verb when its saga was cancelled."""
    program = journal.program
    return any(
        cut.at < journal.all("reached", f"{cut.run}.body")[-1].at
        for name in program.blocks_around(verb)
        if is_inside(name, block) and program.node(name).form in BRANCHING
        for cut in journal.all("cut", name)
    )


def _is_excused(journal, block, run, verb):
    program = journal.program
    cuts = [cut.value for cut in journal.all("cut", f"{block}.body")]
    has_ended = journal.outcomes(f"{block}.body") or "failing" in cuts
    if program.node(block).style.endswith("except") and has_ended:
        return True  # after a failure, it is a compensation
    is_cancelled = journal.may_be_cancelled(run)
    if is_cancelled and _was_stuck(journal, run):
        return True
    if is_cancelled and _was_in_branch(journal, block, verb):
        return True
    is_logged = program.entity_of(run) in logged(journal, "undo_skipped")
    return is_logged and (
        journal.all("operator", run) or _expired_around(journal, verb)
    )


def cleanups_run(journal):
    """A block that has begun its work is cleaned up to the last step, however it ends.

    A `run.timeout` or an operator may end the cleanup, and the log then says so. A saga that is
    stuck at its cancel does not clean up, and a cancel ends the branches that a cleanup has started.
    """
    for block, run in _blocks(journal):
        if _has_begun(journal, f"{block}.body"):
            for verb in _missing(journal, block):
                if not _is_excused(journal, block, run, verb):
                    yield f"{verb} has not cleaned up"


def cleanup_is_last(journal):
    """Once a cleanup has begun, its block does no more work. So parking begins no cleanup."""
    program = journal.program
    for block, run in _blocks(journal) if not journal.all("bug") else ():
        own = [e for e in journal.entries if e.run == run and e.event in WORK]
        body = [e for e in own if is_inside(e.name, f"{block}.body")]
        first = next(
            (e for e in own if is_inside(e.name, block) and e not in body), None
        )
        for entry in body if first else ():
            between = [
                b for b in program.blocks_around(entry.name) if is_inside(b, block)
            ]
            is_awaited = not any(
                journal.leaves_branches(b) or program.node(b).form == "first"
                for b in between
            )
            if entry.at > first.at and is_awaited:
                yield f"{entry.name} {entry.event} after {first.name} began"


def only_cleanup_follows(journal):
    """After a cancel, or the end of the method or of an item, only cleanup begins steps."""
    program = journal.program
    for began in journal.all("began"):
        kind = program.node(began.run).kind
        if kind == "task" or program.cleans_up(began.name):
            continue
        reached = journal.first("reached", began.name)
        for block in program.blocks_within_run(began.name):
            is_scope = (
                block == f"{began.run}.body" or program.node(block).form == "item"
            )
            for end in journal.outcomes(block) if is_scope else ():
                if end.start == reached.start and end.at < reached.at:
                    yield f"{began.name} began after the end of {block}"
        # `cancel_stops` knows the exceptions of a saga with undos.
        for cancel in journal.all("cancelled", began.run)[: kind == "saga"]:
            if began.time > cancel.time + MOMENT:
                yield f"{began.name} began after the cancel"


CLEANUP_LAWS = (cleanups_run, cleanup_is_last, only_cleanup_follows)
