"""The laws of the services that the steps call. They know their own books, and the log.

An *order* is a root with `undo=True` in which each effect before the point of no return has
an undo, and nothing runs beside that point. It is *whole* if all its effects stand, but for
the losers of races, and *void* if none does.
"""

from __future__ import annotations

import re
from itertools import dropwhile

from .programs import is_inside
from .signatures import arguments_of, meanings
from .tails import has_expired

DOUBTS = ("final_step_unknown", "undo_skipped")
"""The events that ask an operator to finish an order by hand."""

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
        self.names, program = names, journal.program
        stopped = {program.node(stop.name).id for stop in journal.stops("tail")}
        failed = {program.node(entry.name).id for entry in journal.all("raised")}
        blocks = (
            program.node(n) for n in journal.names("timeout") if has_expired(journal, n)
        )
        timed = {b.parts[0].id for b in blocks if not _has_final(b.parts)}
        # Where a tail may end, beside waits and undos.
        self._ends = stopped | failed | timed
        self._is_overridden = bool(journal.all("operator"))
        self._ids = {journal.program.node(name).id for name in names}

    def is_void(self, node):
        return not any(one.id in self._ids for one in (node, *node.walk()))

    def is_whole(self, node, *, may_be_cut=True):
        """A run that `may_be_cut` can lack what follows the tail of its final step."""
        if node.form in RACES:
            return sum(part.id in self._ids for part in node.parts) == 1
        if node.form != "child":
            is_there = node.form != "step" or node.id in self._ids
            return is_there and all(self.is_whole(part) for part in node.parts)
        may_be_cut = may_be_cut and not node.final
        return all(
            self.is_whole(part, may_be_cut=may_be_cut)
            for earlier, part in _with_earlier(_in_sequence(node))
            if not (may_be_cut and self._is_past_tail([*earlier, part]))
        )

    def _is_past_tail(self, parts):
        """Return whether a run may end before the last of these parts."""
        after = [*dropwhile(lambda part: not part.final, parts)][1:]
        has_given_up = any(part.final and part.raises for part in parts[:-1])
        has_given_up |= any(part.raises for part in after[:-1])
        return has_given_up or any(
            self._is_overridden
            or part.id in self._ends
            or part.undo
            or part.final is not None
            or part.form not in ("step", "update")
            for part in after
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

    A program can choose two exceptions: what follows the tail of a final step may be cut, and a
    child with `final=False` keeps its effects alone.
    """
    ledger = Ledger(journal)
    for order in filter(is_order, journal.program.roots):
        name = str(order.id)
        if (outcome := journal.outcome_of(name)) == "done":
            is_right = ledger.is_whole(order, may_be_cut=False)
        else:
            is_kept = _has_final(_in_sequence(order)) and ledger.is_whole(order)
            is_right = (
                is_kept or ledger.is_undone(order) or _is_kept_by_child(journal, order)
            )
        if not (is_right or _is_named(journal, name)):
            stand = sorted(one for one in ledger.names if is_inside(one, name))
            yield f"{name} is {outcome}, with the effects {stand}"


def _is_kept_by_child(journal, order):
    """Return whether an order is complete up to a child that was started without `final=`."""
    ledger, parts = Ledger(journal), _in_sequence(order)
    unsaid = {
        journal.program.node(name)
        for name in journal.names("child")
        if journal.is_unsaid(name) and not journal.outcomes(name)
    }
    return any(
        part in unsaid and all(map(ledger.is_whole, [*earlier, part]))
        for earlier, part in _with_earlier(parts)
    )


def _is_named(journal, order):
    runs = (run for run in journal.runs() if is_inside(f"{run}.", order))
    named = {entity for event in DOUBTS for entity in logged(journal, event)}
    return any(journal.program.entity_of(run) in named for run in runs)


def logged(journal, event):
    """Return the kind and key of each entity for which the log has an event."""
    texts = (entry.value for entry in journal.all("warning", event))
    return [re.search(r"entity=\W?(\w+)/((?:line )?[\w.]+)", t).groups() for t in texts]


def doubts_are_logged(journal):
    """The log names each run whose final step may have acted, and has not returned."""
    named = logged(journal, "final_step_unknown")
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
    """Each run and effect has the arguments that its order began with, but those that a deploy removes."""
    program = journal.program
    lists = [parameters for release in program.releases for parameters in release.lists]
    entries = journal.all("got") + journal.all("acted") + journal.all("undo acted")
    for entry in entries if lists else ():
        given = arguments_of(entry.name.partition(".")[0])
        kept = {one for one in given if all(one[0] in meanings(each) for each in lists)}
        if not kept <= {one for one in entry.value or () if one[0] != "price"} <= given:
            yield f"{entry.name} {entry.event} with {entry.value}, not {sorted(given)}"


def deletions_leave_orders_whole(journal):
    """`self.delete()` raises just while a saga has steps to undo or to finish."""
    ledger, program = Ledger(journal), journal.program
    for entry in journal.all("deleted"):
        order = program.node(entry.name)
        has_ended = any(hook.at < entry.at for hook in journal.all("hook", entry.name))
        is_kept = _has_final(_in_sequence(order)) and ledger.is_whole(order)
        if not (
            has_ended
            or is_kept
            or ledger.is_void(order)
            or _is_named(journal, entry.name)
        ):
            yield f"{entry.name} is deleted, with the effects {sorted(ledger.names)}"
    for entry in journal.all("kept"):
        reached = (
            e for e in journal.all("reached") if e.run == entry.run and e.at < entry.at
        )
        has_begun = any(
            program.node(e.name).undo or program.node(e.name).final for e in reached
        )
        hooks = journal.all("hook", entry.run)
        if not has_begun or (hooks and hooks[-1].at < entry.at):
            yield f"{entry.name} has refused its deletion without a reason"


LEDGER_LAWS = (
    orders_end_whole, doubts_are_logged, waiting_orders_are_listed, arguments_stay,
    deletions_leave_orders_whole,
)  # fmt: skip
