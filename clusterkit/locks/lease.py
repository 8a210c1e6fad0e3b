"""`Lease`: how long a holder may rely on its lock, by its own clock.

Only the node's thread changes a lease; any thread may read and watch it. A lease that is
over stays over.
"""

from __future__ import annotations

from contextlib import contextmanager
from math import inf
from typing import TYPE_CHECKING, Final, cast

import trio

from clusterkit.errors import LockLost

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.actors.grant import Grant
    from clusterkit.locks.terms import LockOptions

TRUSTED: Final = 0.9
"""Share of the ttl that a holder relies on. The rest is for the drift of clocks, and
for the cancelled block to end."""


class Lease:
    """The time that is left of a granted claim.

    Args:
        asked: When the request that was granted was sent.
    """

    def __init__(self, options: LockOptions, token: int, asked: float) -> None:
        self.options = options
        self.token = token
        self._now = trio.lowlevel.current_clock().current_time  # works in any thread
        self._deadline = asked + TRUSTED * options.ttl
        self._watchers: list[Callable[[], object]] = []
        self._reason = (
            f"its lease of {options.ttl:g} s was not renewed in time; check the store, and "
            "choose a ttl well above the longest pause of this process"
        )

    def __repr__(self) -> str:
        return f"<Lease of {self.options} remaining={self.remaining:.3f}>"

    @property
    def remaining(self) -> float:
        """Seconds that are left; 0 if the lease is over."""
        return max(0.0, self._deadline - self._now())

    def extend(self, asked: float) -> None:
        """Count the lease from when a successful renewal was sent."""
        if self.remaining:
            self._move(asked + TRUSTED * self.options.ttl)

    def end(self, reason: str) -> None:
        """End the lease now."""
        if self.remaining:
            self._reason = reason
            self._move(-inf)

    def error(self) -> LockLost:
        """Return the error for a lease that is over."""
        return LockLost(f"{self.options} is no longer held: {self._reason}")

    def check(self) -> None:
        """Raise `LockLost` if the lease is over."""
        if not self.remaining:
            raise self.error()

    @contextmanager
    def watched(self, watcher: Callable[[], object]) -> Iterator[None]:
        """Call a function in the node's thread whenever the deadline moves."""
        self._watchers.append(watcher)
        try:
            yield
        finally:
            self._watchers.remove(watcher)

    @contextmanager
    def guard(self) -> Iterator[trio.CancelScope]:
        """Cancel a block of trio when the lease is over, and raise `LockLost`."""
        scope = trio.CancelScope(deadline=self._deadline)

        def follow() -> None:
            scope.deadline = self._deadline

        self.check()
        with self.watched(follow), scope:
            yield scope
        if scope.cancelled_caught:
            raise self.error()
        self.check()  # a block without a checkpoint is not cancelled

    def _move(self, deadline: float) -> None:
        self._deadline = deadline
        for watcher in self._watchers.copy():
            watcher()


def lease_of(grant: Grant) -> Lease:
    """Return the lease behind a grant."""
    return cast("Lease", grant._lease)  # noqa: SLF001
