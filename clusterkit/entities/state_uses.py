"""`StateUses`: tells the changes of a `StatefulEntity`'s ordinary handler from all others.

An *ordinary* handler is one that is not concurrent. A *step* is its code from one wait to
the next. While concurrent handlers run, the state is encoded before and after each step. If
it has changed between two steps, other code has done that, in whatever way it has reached
the state. In any doubt, a change counts as that of other code, so that it is kept.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Self

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine

WATCHED_BYTES: Final = 256 * 1024
WATCHED_STEPS: Final = 4
"""The comparisons end once a handler has taken this many steps, and they have left this many
bytes. Otherwise a handler that awaits once for each item would take quadratic time."""


class StateUses:
    """Follows the state through one ordinary message.

    Args:
        encode: Returns the row of the state as it is now; None if it does not fit its type.
        row: The state as it was last kept.
    """

    __slots__ = ("_bytes", "_encode", "_row", "_steps")

    def __init__(self, encode: Callable[[], bytes | None], row: bytes) -> None:
        self._encode = encode
        self._row: bytes | None = (
            row  # after the last step; None if others may have written
        )
        self._steps = self._bytes = 0

    def __call__(
        self, function: Callable[..., Awaitable[Any]], /, *args: Any
    ) -> Awaitable[Any]:
        """Run the code of the ordinary handler. Await it in the task that takes its steps."""
        return _Steps(self, _awaited(function, args))

    def have_others_written(self) -> bool:
        """Return whether other code may have made a change that is not kept yet."""
        if self._row is not None and self._encode() != self._row:
            self._row = None
        return self._row is None

    def note_kept(self, row: bytes) -> None:
        """Note that all changes so far are kept."""
        self._row = row

    def before_step(self) -> None:
        """Look for the changes of others, before the handler's own could hide them."""
        if self._steps >= WATCHED_STEPS and self._bytes >= WATCHED_BYTES:
            self._row = None
        self.have_others_written()

    def after_step(self) -> None:
        """Note the state that the handler leaves while it waits."""
        if self._row is not None:
            self._row = self._encode()
            self._steps += 1
            self._bytes += len(self._row or b"")


async def _awaited(
    function: Callable[..., Awaitable[Any]], args: tuple[Any, ...]
) -> Any:
    return await function(*args)


class _Steps:
    """Awaits a coroutine, and tells `StateUses` of each step.

    It is no generator, since a log or an operator has to find the line where a handler waits.
    """

    __slots__ = ("_uses", "cr_await")

    def __init__(self, uses: StateUses, work: Coroutine[Any, Any, Any]) -> None:
        self._uses = uses
        self.cr_await = work

    def __await__(self) -> Any:
        return self

    def __iter__(self) -> Self:
        return self

    def send(self, value: object = None) -> Any:
        return self._step(self.cr_await.send, value)

    __next__ = send

    def throw(self, *error: Any) -> Any:
        return self._step(self.cr_await.throw, *error)

    def close(self) -> None:
        self.cr_await.close()

    def _step(self, resume: Callable[..., Any], *args: Any) -> Any:
        self._uses.before_step()
        try:
            awaited = resume(*args)
        except StopIteration:
            raise
        except BaseException:  # on asyncio, a poll may end before the crash is known
            self._uses.after_step()
            raise
        self._uses.after_step()
        return awaited
