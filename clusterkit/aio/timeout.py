"""`Timeout`: like `asyncio.timeout`, but it also works after a `TaskGroup` has failed.

Before Python 3.13, a group whose task fails may leave `Task.cancelling()` raised for good.
`asyncio.timeout` then takes its own cancellation for another one, and lets it escape.
"""

from __future__ import annotations

import asyncio
from typing import Any, Self, cast


class Timeout:
    """A block that `expire` cancels. It then raises `TimeoutError`.

    Attributes:
        has_expired: Whether it has cancelled its task.
    """

    def __init__(self) -> None:
        self.has_expired = False
        self._task = cast("asyncio.Task[Any]", asyncio.current_task())
        self._at_entry = self._at_expiry = self._task.cancelling()
        self._handle: asyncio.Handle | None = None
        self._message = f"the timeout {id(self):x} has expired"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, _: object) -> None:
        if self._handle is not None:
            self._handle.cancel()
        if self.has_expired:
            others = self._task.uncancel()
            if isinstance(error, asyncio.CancelledError) and self._owns(error, others):
                raise TimeoutError from error

    def expire_after(self, seconds: float) -> None:
        """Call `expire` after a time, unless the block ends first."""
        self._handle = self._task.get_loop().call_later(seconds, self.expire)

    def expire(self) -> None:
        """Cancel the block in the next pass, when earlier cancellations have arrived."""
        self._at_expiry = max(self._task.cancelling(), self._at_entry)
        self._handle = self._task.get_loop().call_soon(self._cancel)

    def _cancel(self) -> None:
        self.has_expired = True
        self._task.cancel(self._message)

    def _owns(self, error: asyncio.CancelledError, others: int) -> bool:
        """Return whether no other cancellation is under way. One that has ended is not."""
        is_first = not isinstance(error.__context__, asyncio.CancelledError)
        is_alone = is_first and error.args == (self._message,)
        return others <= (self._at_expiry if is_alone else self._at_entry)
