"""`Timeout`: like `asyncio.timeout`, but it also works after a `TaskGroup` has failed.

Before Python 3.13, a group whose task fails may leave `Task.cancelling()` raised for good.
`asyncio.timeout` then takes its own cancellation for another one, and lets it escape.

So on those versions, the error decides. If a `Timeout` has sent the first `CancelledError` of
its chain, the requests before that one are over. The price: a request counts as over if the
code has caught its error, and goes on outside of `except` or `finally`.
"""

from __future__ import annotations

import asyncio
import sys
from typing import Any, NamedTuple, Self, cast


class Expiry(NamedTuple):
    """The message of a cancellation: the id of its task, and how many requests came before."""

    task: int
    earlier: int


class Timeout:
    """A block that `expire` cancels. It then raises `TimeoutError`.

    Attributes:
        has_expired: Whether it has cancelled its task.
    """

    def __init__(self) -> None:
        self.has_expired = False
        self._task = cast("asyncio.Task[Any]", asyncio.current_task())
        self._at_entry = self._task.cancelling()
        self._handle: asyncio.Handle | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, _: object) -> None:
        if self._handle is not None:
            self._handle.cancel()
        if self.has_expired:
            left = self._task.uncancel()
            if isinstance(error, asyncio.CancelledError) and left <= self._over(error):
                raise TimeoutError from error

    def expire_after(self, seconds: float) -> None:
        """Call `expire` after a time, unless the block ends first."""
        self._handle = self._task.get_loop().call_later(seconds, self.expire)

    def expire(self) -> None:
        """Cancel the block in the next pass, when earlier cancellations have arrived."""
        expiry = Expiry(id(self._task), self._task.cancelling())
        self._handle = self._task.get_loop().call_soon(self._cancel, expiry)

    def _cancel(self, expiry: Expiry) -> None:
        self.has_expired = True
        self._task.cancel(expiry if sys.version_info < (3, 13) else None)

    def _over(self, error: BaseException) -> int:
        """Return how many requests to cancel the task are no reason for this error."""
        while isinstance(error.__context__, asyncio.CancelledError):
            error = error.__context__
        match error.args:
            case [Expiry(task, earlier)] if task == id(self._task):
                return max(earlier, self._at_entry)
        return self._at_entry
