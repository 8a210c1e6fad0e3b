"""Judges a journal by all laws."""

from __future__ import annotations

from itertools import product
from typing import NamedTuple

from .cleanup_laws import CLEANUP_LAWS
from .each_laws import EACH_LAWS
from .laws import LAWS, health, progress
from .ledger import LEDGER_LAWS, arguments_stay, deletions_leave_orders_whole
from .stop_laws import STOP_LAWS
from .storm_laws import ORDER_LAWS, STORM_LAWS, waived
from .undo_laws import UNDO_LAWS, Undoing


class Violation(NamedTuple):
    law: str
    text: str

    def __str__(self):
        return f"{self.law}: {self.text}"


def violations(journal):
    """Return the first violation of each law."""
    found = {kind: Violation(kind, text) for kind, text in journal.beside[::-1]}
    excused = {*waived(journal)}
    for law, subject in _checks(journal):
        if law not in excused and (text := next(law(subject), None)):
            found.setdefault(law, Violation(law.__name__, text))
    return [*found.values()]


def _checks(journal):
    """Yield each law with what it judges."""
    if journal.leftovers:
        yield from ((law, journal) for law in (progress, health, arguments_stay))
    elif journal.all("deleted"):  # which takes the hooks and the state with it
        laws = health, arguments_stay, deletions_leave_orders_whole
        yield from ((law, journal) for law in laws)
    else:
        current = journal.without_stale() if journal.stale else journal
        runs = [r for r in journal.runs() if journal.program.node(r).kind == "undo"]
        for law in LAWS + LEDGER_LAWS + STOP_LAWS + CLEANUP_LAWS + EACH_LAWS:
            yield law, current if law in ORDER_LAWS else journal
        for law, run in product(UNDO_LAWS, runs):
            yield law, Undoing(current if law in ORDER_LAWS else journal, run)
    if journal.program.storm:
        yield from ((law, journal) for law in STORM_LAWS)
