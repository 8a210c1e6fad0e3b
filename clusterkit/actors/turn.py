"""The turn of a durable entity that the current task belongs to.

A turn may begin before the earlier turns are committed. Its side effects, such as a call
or a write to a table, wait for those commits. Otherwise others could see a value that is
undone later.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextvars import Context

current_turn: Final[ContextVar[Any]] = ContextVar("turn", default=None)
"""The `durable.turn.Turn`, which may have ended; None outside of durable entities.
Tasks that a handler starts inherit it."""


class HeldTurn(Protocol):
    """A turn that may have seen changes which are not committed."""

    def raise_if_failed(self) -> None:
        """Raise `NotSaved` if an earlier turn has failed."""

    async def wait_for_earlier(self) -> None:
        """Wait until the earlier changes are committed or have failed."""

    def defer(self, send: Callable[[], None]) -> None:
        """Send a cast when the earlier changes are committed; drop it if they fail."""


def held_turn(context: Context | None = None) -> HeldTurn | None:
    """Return the turn of a context if its side effects have to wait; else None.

    Without `context` it uses the current one.
    """
    turn = current_turn.get() if context is None else context.get(current_turn)
    return turn if turn is not None and turn.is_held else None


async def earlier_turns() -> None:
    """In a turn of a durable entity, wait until the earlier changes are committed.

    Raises:
        NotSaved: Their commit has failed.
    """
    if (turn := held_turn()) is not None:
        await turn.wait_for_earlier()
        turn.raise_if_failed()


WAKE: Final = "_wake"
"""The call by which a host starts a durable entity for its posts. It is not a turn,
and middleware does not see it."""
