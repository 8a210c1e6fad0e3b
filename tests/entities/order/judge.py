"""Judges a history by what the senders were told, and by what the handlers have seen."""

from __future__ import annotations

from collections import Counter, defaultdict
from itertools import pairwise

from tests.promises import STRICTER, Promise, Stricter

PROMISES = {
    "overtaken": [Promise("order-survives-move")],
    "lost": [Promise("move-loses-nothing")],
    "twice": [Promise("cast-is-handled")],
    "silent": [Promise("timer-survives-move")],
    "failed": STRICTER,
    "leak": STRICTER,
}


class History:
    """Each sender numbers its messages. A *flow* is a pair of a sender and a key.

    Attributes:
        accepted: By flow, the numbers of the accepted casts and of the answered calls.
        handled: By flow, the numbers in the order in which their handlers began.
        ticked_at: By key, when its timer has last fired.
        silent: The keys whose timers no longer fire at the end.
        errors: What the senders got, unless the world had given cause for it.
        leaks: What the nodes still keep for a move at the end.
    """

    def __init__(self):
        self.accepted, self.handled = defaultdict(list), defaultdict(list)
        self.ticked_at, self.silent = {}, []
        self.errors, self.leaks = [], []

    def missing(self):
        """Return by flow the accepted numbers that no handler has seen."""
        pairs = self.accepted.items()
        left = ((flow, {*numbers} - {*self.handled[flow]}) for flow, numbers in pairs)
        return {flow: sorted(numbers) for flow, numbers in left if numbers}

    def counts(self):
        return Counter(handled=sum(map(len, self.handled.values())))


def violations_of(history, schedule):
    """Return pairs of a kind in `PROMISES` and a text."""
    # No order is promised if the new host stops or loses the key before a move has ended.
    # The stricter check asks for it there, too, unless all hosts stop together.
    overtaken = Stricter("overtaken") if schedule.family == "overlap" else "overtaken"
    all_stop = "restart_all" in schedule.moves
    # A host that stops with all the others "exits while the receiver is unavailable".
    lost = Stricter("lost") if all_stop else "lost"
    found = [(lost, f"{flow}: {n[:5]}") for flow, n in history.missing().items()]
    for flow, numbers in history.handled.items():
        late = [(a, b) for a, b in pairwise(numbers) if b < a]
        if late and not all_stop:
            found.append((overtaken, f"{flow} has handled in a row {late[:5]}"))
        if twice := [n for n, times in Counter(numbers).items() if times > 1]:
            found.append(("twice", f"{flow}: {twice[:5]}"))
    if not all_stop:
        found += [("silent", key) for key in history.silent]
    found += [("failed", text) for text in history.errors]
    return found + [("leak", text) for text in history.leaks]
