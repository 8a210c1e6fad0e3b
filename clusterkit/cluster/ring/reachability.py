"""Reachability: which members are on this node's side of a partition."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.core.swim import ALIVE, DEAD, LEFT, STATES

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.core.swim import Turn

HEALING: Final = 5.0
"""Seconds for which a member that was dead still counts as cut off. The news that it is
alive can arrive some rounds of gossip before its ring's state."""


_REACHED: Final = (ALIVE, -inf)


class Reachability:
    """The failure detector's findings, as the ring of the node `name` needs them."""

    def __init__(self, name: str) -> None:
        # The state of each member that was heard of, and until when it is cut off.
        self._known: dict[str, tuple[int, float]] = {name: _REACHED}

    def __repr__(self) -> str:
        return f"<Reachability of {len(self._known)} members>"

    def follow(self, turn: Turn) -> None:
        """Take note that a member has changed its state, or was removed."""
        _, healed_at = self._known.pop(turn.name, _REACHED)
        if turn.before.state == DEAD:
            healed_at = trio.current_time() + HEALING
        if turn.after.state != LEFT:
            self._known[turn.name] = turn.after.state, healed_at

    def reaches(self, name: str) -> bool | None:
        """Return whether a member is on this side; None if it is stopped or unheard of."""
        if name not in self._known:
            return None
        state, healed_at = self._known[name]
        return state == ALIVE and healed_at <= trio.current_time()

    def states(self) -> list[str]:
        """Return the states of the members that were heard of and have not stopped."""
        return [STATES[state] for state, _ in self._known.values()]


def minority_warning(states: Iterable[str]) -> str | None:
    """Return the warning for a removal, if members in these states are no majority.

    Members that were shut down do not count, and a single silent member is no side.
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
