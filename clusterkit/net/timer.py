"""A timer whose deadline can move while a task sleeps.

`ScopeTimer` works with every trio clock. A clock with a cheaper timer of its own, as
the simulation's, offers it by a method `timer`, which `new_timer` prefers.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Protocol, cast

import trio

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable


class DeadlineTimer(Protocol):
    """Wakes one task at a deadline that can move."""

    def wait_until(self, due: Callable[[], float]) -> Awaitable[None]:
        """Sleep until the time that `due` returns, or an earlier one from `wake_by`.

        Some clocks then call `due` again, and let the task sleep on if the deadline has
        moved to a later time; others wake it. So the caller has to check whether its
        work is due.

        Args:
            due: Returns the deadline, by trio's clock.
        """
        ...

    def wake_by(self, deadline: float) -> None:
        """Wake the task at `deadline` at the latest; do nothing if none sleeps."""
        ...

    def refresh(self) -> None:
        """Note that `due` may return a later time now; this saves a wake-up."""
        ...


class ScopeTimer:
    """A `DeadlineTimer` for every clock, made with a cancel scope."""

    __slots__ = ("_deadline", "_due", "_scope")

    def __init__(self) -> None:
        self._scope = trio.CancelScope()
        self._deadline = -inf
        self._due: Callable[[], float] | None = None

    async def wait_until(self, due: Callable[[], float]) -> None:
        """See `DeadlineTimer`."""
        self._due = due
        self._deadline = due()
        with trio.CancelScope(deadline=self._deadline) as self._scope:
            await trio.sleep_forever()

    def wake_by(self, deadline: float) -> None:
        """See `DeadlineTimer`."""
        if deadline < self._deadline:
            self._deadline = self._scope.deadline = deadline

    def refresh(self) -> None:
        """See `DeadlineTimer`."""
        if self._due is not None:
            self._deadline = self._scope.deadline = self._due()


def new_timer() -> DeadlineTimer:
    """Return a timer for the clock of this trio run."""
    make = getattr(trio.lowlevel.current_clock(), "timer", ScopeTimer)
    return cast("DeadlineTimer", make())
