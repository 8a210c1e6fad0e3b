"""`TimeLimit`: the time limit of a request, which costs little until it is armed.

Entering a cancel scope takes as much CPU time as sending a statement. So the limit enters
its scope only when `arm` is called. The first wait of a `pool.Exchange` needs no scope,
because the pool's reaper thread ends that wait within `BRIEF` seconds.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Self

import trio

from clusterkit.stalls import AwakeTimeout

if TYPE_CHECKING:
    from types import TracebackType

BRIEF: Final = 0.3
"""Most seconds that normally pass before a limit is armed. A longer delay means that the
process has stalled, and the excess does not count against the limit."""


class TimeLimit:
    """An `AwakeTimeout` that may put off entering its cancel scope until `arm` is called.

    It does so if `is_lazy` is set and the limit is long. Such a limit interrupts no wait
    before `arm`.
    """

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
        """Enter the cancel scope.

        Only the task that runs the `with` block may call this, and not from within an inner
        cancel scope.
        """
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
