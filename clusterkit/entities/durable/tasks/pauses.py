"""`Pauses`: the timers of the durable tasks that wait for their next attempt.

They belong to the host, so a pause goes on while its entity starts anew.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

import trio

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable

    from clusterkit.entities.host import EntityHost
    from clusterkit.store.engine import Transaction


class Pauses:
    """Timers that follow the skips of a simulation.

    Args:
        host: The host, which has a store.
    """

    def __init__(self, host: EntityHost) -> None:
        self._runtime = host.runtime
        self._scopes: set[trio.CancelScope] = set()
        self._callbacks: dict[Hashable, Callable[[], None]] = {}
        host.store.database().add_clock_user(self)

    def __repr__(self) -> str:
        return f"<Pauses of {len(self._scopes)} tasks>"

    def start(self, key: Hashable, pause: float, callback: Callable[[], None]) -> None:
        """Call a function after a pause, or after the rest of one that has this key."""
        if key not in self._callbacks:
            scope = trio.CancelScope(deadline=trio.current_time() + pause)
            self._scopes.add(scope)
            self._runtime.spawn(self._wait, key, scope)
        self._callbacks[key] = callback

    async def _wait(self, key: Hashable, scope: trio.CancelScope) -> None:
        with scope:
            await trio.sleep_forever()
        self._scopes.remove(scope)
        self._callbacks.pop(key)()

    def until_due(self, transaction: Transaction) -> float:
        """Return the seconds until the next pause ends; see `ClockUser`."""
        first = min((scope.deadline for scope in self._scopes), default=inf)
        return first - trio.current_time()

    def clock_skipped(self, seconds: float) -> None:
        """Shorten the pauses."""
        for scope in self._scopes:
            scope.deadline -= seconds
