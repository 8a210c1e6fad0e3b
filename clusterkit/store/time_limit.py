"""`TimeLimit`: the time limit of a request, which costs little until it is armed.

A cancel scope takes as much CPU time as sending a statement does. The first wait of an
exchange needs none, since the pool's reaper ends it within `BRIEF` seconds.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Self

import trio

from clusterkit.stalls import AwakeTimeout

if TYPE_CHECKING:
    from types import TracebackType

BRIEF: Final = 0.3
"""Most seconds before a limit is armed. A longer delay is a stall, and does not count."""


class TimeLimit:
    """An `AwakeTimeout` that, if it is lazy and long, interrupts no wait before `arm`."""

    __slots__ = ("_began", "_is_cancelled", "_seconds", "_timeout")

    def __init__(self, seconds: float, began: float, *, is_lazy: bool) -> None:
        self._seconds, self._began = seconds, began
        self._is_cancelled = False
        may_wait = is_lazy and seconds > 3 * BRIEF
        self._timeout = None if may_wait else AwakeTimeout(seconds)

    def __enter__(self) -> Self:
        if self._timeout is not None:
            self._timeout.__enter__()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool:
        timeout = self._timeout
        return timeout is not None and timeout.__exit__(kind, error, traceback)

    def arm(self) -> None:
        """Enter the scope. The block's task calls it, outside any inner cancel scope."""
        if self._timeout is None:
            used = min(trio.current_time() - self._began, BRIEF)
            self._timeout = AwakeTimeout(self._seconds - used)
            self._timeout.__enter__()
            if self._is_cancelled:
                self.cancel()

    def cancel(self) -> None:
        """End the block as soon as the limit is armed."""
        self._is_cancelled = True
        if self._timeout is not None:
            self._timeout.scope.cancel()
