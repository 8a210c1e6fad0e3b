"""The laws of the services that the steps call. They know their own books, and the log.

An *order* is a root with `undo=True` in which each effect before the point of no return has
an undo, and nothing runs beside that point. It is *whole* if all its effects stand, but for
the losers of races, and *void* if none does.
"""

from __future__ import annotations

import re

from .programs import is_inside
from .signatures import arguments_of, meanings

DOUBTS = ("final_step_unknown", "undo_skipped")
"""The events that ask an operator to finish an order by hand."""

TRAPS = ("child_has_final", "step_after_final")

RACES = ("race", "first")
WAITS = ("sleep", "until")


def is_order(node):
    return node.kind == "undo" and all(
        _is_reversible(part)
        or _is_fulfilment(part)
        or (_has_final(earlier) and not part.parts)
        for earlier, part in _with_earlier(_in_sequence(node))
    )


def _in_sequence(node):
    """Return the parts of a run, also those in a `run.timeout` that fails it."""
    parts = []
    for part in node.parts:
        parts += (
            _in_sequence(part) if part.form == "timeout" and part.raises else [part]
        )
    return parts


def _with_earlier(parts):
    return ((parts[:n], part) for n, part in enumerate(parts))


def _has_final(parts):
    return any(part.final for part in parts)


def _is_reversible(node):
    if node.form in RACES:
        return all(part.form == "step" and part.undo for part in node.parts)
    if node.form in ("group", "gather"):
        return all(map(_is_reversible, node.parts))
    if node.form == "child":
        return node.undo and is_order(node)
    return node.undo or node.form in (*WAITS, "update")


def _is_fulfilment(node):
    if node.form != "child":
        return node.final
    if node.kind in ("saga", "task"):
        return node.final and all(part.form == "step" for part in node.parts)
    return is_order(node) and (node.final or _has_final(_in_sequence(node)))


class Ledger:
    """The effects that stand at the end. The undo of a child removes all effects in it."""

    def __init__(self, journal):
        names = set()
        for entry in journal.entries:
            if entry.event == "acted":
                names.add(entry.name)
            elif entry.event == "undo acted":
                names -= {n for n in names if is_inside(f"{n}.", entry.name)}
        self.names = names
        self._ids = {journal.program.node(name).id for name in names}

    def is_void(self, node):
        return not any(one.id in self._ids for one in (node, *node.walk()))

    def is_whole(self, node, *, may_be_cut=True):
        """A run that `may_be_cut` can lack what follows its point of no return."""
        if node.form in RACES:
            return sum(part.id in self._ids for part in node.parts) == 1
        if node.form != "child":
            is_there = node.form != "step" or node.id in self._ids
            return is_there and all(self.is_whole(part) for part in node.parts)
        may_be_cut = may_be_cut and not node.final
        return all(
            self.is_whole(part, may_be_cut=may_be_cut)
            for earlier, part in _with_earlier(_in_sequence(node))
            if not (may_be_cut and _has_final(earlier))
        )

    def is_undone(self, run):
        """Return whether a run is void, but for children whose final steps it does not heed."""
        return all(
            self.is_void(part)
            or (
                part.form == "child"
                and not (part.final or part.undo)
                and self.is_whole(part)
            )
            for part in _in_sequence(run)
        )


def orders_end_whole(journal):
    """An order is whole, or void, or the log names it. One that is `done` lacks nothing.

    The manual has two exceptions, which are `TRAPS` unless the program has chosen them: what
    follows a final step may be cut, and a child that is not final keeps its effects alone.
    """
    ledger = Ledger(journal)
    for order in filter(is_order, journal.program.roots):
        name = str(order.id)
        if (outcome := journal.outcome_of(name)) == "done":
            is_right = ledger.is_whole(order, may_be_cut=False)
        else:
            is_kept = _has_final(_in_sequence(order)) and ledger.is_whole(order)
            is_right = is_kept or ledger.is_undone(order)
        if not (is_right or _is_named(journal, name)):
            stand = sorted(one for one in ledger.names if is_inside(one, name))
            yield f"{name} is {outcome}, with the effects {stand}"


def _is_named(journal, order):
    runs = (run for run in journal.runs() if is_inside(f"{run}.", order))
    named = {entity for event in DOUBTS for entity in _logged(journal, event)}
    return any(journal.program.entity_of(run) in named for run in runs)


def _logged(journal, event):
    """Return the kind and key of each entity for which the log has an event."""
    texts = (entry.value for entry in journal.all("warning", event))
    return [re.search(r"entity=\W?(\w+)/((?:line )?[\w.]+)", t).groups() for t in texts]


def doubts_are_logged(journal):
    """The log names each run whose final step may have acted, and has not returned."""
    named = _logged(journal, "final_step_unknown")
    for run in journal.runs():
        is_unknown = journal.final_outcome(run) == "unknown"
        if is_unknown and journal.program.entity_of(run) not in named:
            yield f"the log does not name {run}"


def waiting_orders_are_listed(journal):
    """An order that a deploy holds up is listed, or waits in a line while something is."""
    program = journal.program
    for listing in journal.all("listing"):
        entries = journal.entries[: listing.at]
        ended = {entry.name for entry in entries if entry.event == "hook"}
        reached = {entry.name for entry in entries if entry.event == "reached"}
        for order in (str(root.id) for root in program.roots if is_order(root)):
            children = (
                n
                for n in journal.names("child")
                if n in reached and is_inside(n, order)
            )
            runs = {order, *children} - ended
            is_listed = {*map(program.entity_of, runs)} & {*listing.value}
            is_behind = listing.value and any(program.node(run).queue for run in runs)
            if order not in ended and not (is_listed or is_behind):
                yield f"{order} waits, and is not among {listing.value}"


def arguments_stay(journal):
    """Each effect has the arguments that its order began with, but those that a deploy removes."""
    program = journal.program
    lists = [parameters for release in program.releases for parameters in release]
    for entry in journal.all("acted") + journal.all("undo acted") if lists else ():
        given = arguments_of(entry.name.partition(".")[0])
        kept = {one for one in given if all(one[0] in meanings(each) for each in lists)}
        if not kept <= {*(entry.value or ())} <= given:
            yield f"{entry.name} {entry.event} with {entry.value}, not {sorted(given)}"


def traps_are_logged(journal):
    """A run without faults warns of each of the `TRAPS` that it meets. No other run warns."""
    program = journal.program
    if not all(map(is_order, program.roots)):
        has_finals = any(node.final for node in program.nodes.values())
        if not has_finals and any(_logged(journal, trap) for trap in TRAPS):
            yield "a program without a final step has warned of one"
        return
    traps = [*_traps(journal)]
    for event in TRAPS:
        logged = _logged(journal, event)
        runs = {program.entity_of(run) for trap, run, _ in traps if trap == event}
        if wrong := {*logged} - runs:
            yield f"{sorted(wrong)} have logged {event} without that trap"
        met = [run for trap, run, is_met in traps if trap == event and is_met]
        if met and not (logged or program.faults):
            yield f"{met} have not logged {event}"


def _traps(journal):
    """Yield each trap, the run that must log it, and whether the program has surely met it."""
    program = journal.program
    for run in journal.runs():
        node, parents = program.node(run), program.runs_around(run)
        is_unsaid = parents and node.final is None and not node.undo
        if is_unsaid and _has_final(_in_sequence(node)):
            yield "child_has_final", parents[0], journal.final_outcome(run)
        if not node.final:
            returned = {
                program.node(e.name) for e in journal.all("returned") if e.run == run
            }
            for follower in _followers(node):
                yield "step_after_final", [*parents, run][0], follower in returned


def _followers(run):
    """Yield the verbs without an undo that follow a final one, with no wait between."""
    follows = False
    for part in _in_sequence(run):
        if follows and not (part.undo or part.form in (*WAITS, *RACES)):
            yield part
        follows = part.final or (follows and part.form not in WAITS)


LEDGER_LAWS = (
    orders_end_whole, doubts_are_logged, waiting_orders_are_listed, arguments_stay,
    traps_are_logged,
)  # fmt: skip
