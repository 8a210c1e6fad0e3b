"""Time limits that do not count the stalls of this process.

In a *stall* the event loop does not run: a handler or a garbage collection holds it, or the
process is stopped. Questions stay unsent and answers unread, so that time is no evidence
against a store or a peer. A timer that wakes late shows a stall.

Use `AwakeTimeout` for a wait whose end blames the other side. A loop with a timer of its own
subtracts `overslept`. Leases, shutdowns and the timeouts of callers count real time.
"""

from __future__ import annotations

from contextlib import contextmanager
from math import inf
from typing import TYPE_CHECKING, Final

import trio
from trio.lowlevel import RunVar, current_clock, current_task, spawn_system_task

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from types import TracebackType

    from trio.lowlevel import Task

TICK: Final = 0.1
"""Seconds between two counts. The last tick of a timeout counts real time."""

MAX_STALLS: Final = 16
"""Stalls that use up a timeout. So a process that stalls again and again finds a dead peer."""

MAX_STALLED: Final = 600.0
"""Most seconds that stalls add to a timeout. A write must not be repeated so late that the
store has dropped the tombstone which would refuse it."""


def overslept(due: float) -> float:
    """Return the seconds by which a stall has delayed a timer; 0 if it is on time."""
    late = trio.current_time() - due
    return late if late > TICK / 2 else 0.0


class AwakeTimeout:
    """Works as `trio.move_on_after`, but a stall uses only a small share of the time.

    Attributes:
        scope: The scope of the block. Its deadline is far ahead until the last tick.
        stalled: The seconds that were not counted, up to the last `count`.
    """

    __slots__ = ("_counted", "_due", "_seconds", "_ticker", "scope", "stalled")

    def __init__(self, seconds: float = inf) -> None:
        self._ticker = current_ticker()
        self._begin(seconds)
        self.scope = trio.CancelScope(deadline=self._deadline())

    def __enter__(self) -> trio.CancelScope:
        self._ticker.add(self)
        return self.scope.__enter__()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool:
        del self._ticker.timeouts[self]
        return self.scope.__exit__(kind, error, traceback)

    @property
    def is_suspended(self) -> bool:
        """Whether the deadline is far ahead, so that only `count` brings the end near."""
        return self.scope.deadline == self._due + MAX_STALLED

    def suspend(self) -> None:
        """Move the deadline far ahead, until the next `count`."""
        self.scope.deadline = self._due + MAX_STALLED

    def restart(self, seconds: float) -> None:
        """Allow `seconds` from now on."""
        self._begin(seconds)
        self.scope.deadline = self._deadline()

    def _begin(self, seconds: float) -> None:
        self._seconds, self._counted = seconds, self._ticker.now()
        self._due, self.stalled = self._counted + seconds, 0.0

    def count(self) -> None:
        """Add any stall since the last count to the limit."""
        now = self._ticker.now()
        if self.is_suspended:
            most = max(TICK, self._seconds / MAX_STALLS)
            self.stalled += max(0.0, now - self._counted - most)
        self._counted = now
        self.scope.deadline = self._deadline()

    def _deadline(self) -> float:
        # After a stall, trio would expire a deadline before any task could move it.
        due = self._due + self.stalled
        if self._ticker.is_simulated or due <= self._counted + TICK:
            return due
        return self._due + MAX_STALLED


@contextmanager
def fail_after_awake(seconds: float) -> Iterator[None]:
    """Raise `trio.TooSlowError` if an `AwakeTimeout` ends the block."""
    with AwakeTimeout(seconds) as scope:
        yield
    if scope.cancelled_caught:
        raise trio.TooSlowError


class Ticker:
    """Counts the open timeouts of one trio run, in a task that runs while there are any.

    A simulation needs no such task, since it reports each stall to `note_paused`.
    """

    def __init__(self) -> None:
        self.timeouts: dict[AwakeTimeout, Task] = {}
        self.now = current_clock().current_time
        self.is_simulated = getattr(current_clock(), "reports_stalls", False)
        self._needs_task = not self.is_simulated

    def add(self, timeout: AwakeTimeout) -> None:
        """Begin to count a timeout of the current task."""
        if self._needs_task:
            spawn_system_task(self._run)
            self._needs_task = False
        self.timeouts[timeout] = current_task()

    def note_paused(self, is_paused: Callable[[Task], bool]) -> None:
        """Stop the timeouts of paused tasks, and let all others run."""
        for timeout, task in self.timeouts.items():
            if not is_paused(task):
                timeout.count()
            elif not timeout.is_suspended:
                timeout.count()
                timeout.suspend()

    async def _run(self) -> None:
        while self.timeouts:
            for timeout in self.timeouts:
                timeout.count()
            await trio.sleep(TICK)
        self._needs_task = True


_ticker: Final[RunVar[Ticker | None]] = RunVar("ticker", None)


def current_ticker() -> Ticker:
    """Return the ticker of this trio run."""
    if (ticker := _ticker.get()) is None:
        _ticker.set(ticker := Ticker())
    return ticker
