"""Reachability: which members are on this node's side of a partition."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from clusterkit.core.swim import ALIVE, LEFT, STATES

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.core.swim import ClaimChange

REFUTATION_TIME: Final = 0.5
"""Seconds until a suspect or dead member counts as cut off. When a partition heals, the
other side's old suspicions arrive, and the members on this side refute them at once."""

HEAL_TIME: Final = 5.0
"""Seconds for which a member that is back still counts as cut off. The news that it is
alive can arrive some rounds of gossip before its ring's state."""


class _Finding(NamedTuple):
    """A member's state, and the time in which it counts as cut off."""

    state: int = ALIVE
    start: float = inf
    end: float = inf


class Reachability:
    """The failure detector's findings, as the ring of the node `name` needs them."""

    def __init__(self, name: str) -> None:
        self._known = {name: _Finding()}

    def __repr__(self) -> str:
        return f"<Reachability of {len(self._known)} members>"

    def follow(self, turn: ClaimChange) -> None:
        """Take note that a member has changed its state, or was removed."""
        now, state = trio.current_time(), turn.after.state
        _, start, end = self._known.pop(turn.name, _Finding())
        if end <= now or (state == ALIVE and now < start):
            start = end = inf
        if state == ALIVE:
            self._known[turn.name] = _Finding(state, start, min(end, now + HEAL_TIME))
        elif state != LEFT:
            self._known[turn.name] = _Finding(state, min(start, now + REFUTATION_TIME))

    def reaches(self, name: str) -> bool | None:
        """Return whether a member is on this side; None if it is stopped or unheard of."""
        found = self._known.get(name)
        if found is None:
            return None
        return not found.start <= trio.current_time() < found.end

    def may_answer(self, name: str) -> bool:
        """Return whether a member is on this side, or has just come back."""
        found = self._known.get(name)
        return found is not None and (found.state == ALIVE or bool(self.reaches(name)))

    def states(self) -> list[str]:
        """Return the states of the members that were heard of and have not stopped."""
        return [STATES[found.state] for found in self._known.values()]


def minority_warning(states: Iterable[str]) -> str | None:
    """Return the warning for a removal, unless most of these states are `alive`.

    Members that were shut down do not count. A single silent member causes no warning.
    """
    running = [state for state in states if state != STATES[LEFT]]
    alive = running.count(STATES[ALIVE])
    if len(running) - alive < max(alive, 2):
        return None
    return (
        f"this node reaches only {alive} of {len(running)} members, so it may be on the "
        "smaller side of a partition; if the others still run, `meet` one of them when "
        "the network is back"
    )
