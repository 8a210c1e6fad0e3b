"""`RunWatchdog`: ends a run at its time limit, and warns of one that is stuck.

A run waits in a task of trio, a task of asyncio, or a thread. A probe is a function
that returns where it waits. The watchdog calls it from the node's thread, only for a
sample.
"""

from __future__ import annotations

import logging
import threading
import time
from contextlib import contextmanager, suppress
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

import trio

from clusterkit.actors.time_limits import (
    application_line,
    awaitables,
    chain,
    coroutine_line,
    past_limit,
    waiting_line,
    with_descendants,
)
from clusterkit.introspection import has_gil, stack_of
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.locks.terms import LockOptions
    from clusterkit.store.database import Database

logger = logging.getLogger("clusterkit.locks")

SAMPLES: Final = 4
"""Number of samples of a run within `stuck_after`."""

ANSWER_WITHIN: Final = 0.01
"""Seconds that a probe blocks the node to wait for asyncio, on a Python without the GIL."""


class WaitSample(NamedTuple):
    """Where a run waits. Two samples are equal if the run has not moved between them."""

    line: str | None
    fingerprint: list[object]


Probe: TypeAlias = "Callable[[], WaitSample]"


def trio_probe() -> Probe:
    """Return a probe for the current task of trio, and the tasks that it starts."""
    task = trio.lowlevel.current_task()

    def probe() -> WaitSample:
        tasks = with_descendants(task)
        line = next(filter(None, map(waiting_line, tasks)), None)
        return WaitSample(line, [list(awaitables(each))[-1] for each in tasks])

    return probe


def thread_probe() -> Probe:
    """Return a probe for the current thread."""
    thread = threading.get_ident()
    # Only its processor time tells a loop on one line from a wait. macOS has no such clock.
    clock_of = getattr(time, "pthread_getcpuclockid", None)
    clock = None if clock_of is None else clock_of(thread)

    def probe() -> WaitSample:
        stack = stack_of(thread)
        fingerprint: list[object] = [*stack]
        if clock is not None:
            with suppress(OSError):  # the thread has just ended
                fingerprint.append(time.clock_gettime_ns(clock))
        return WaitSample(application_line(stack), fingerprint)

    return probe


def coroutine_probe(
    coroutine: Any, call_soon: Callable[[Callable[[], None]], object]
) -> Probe:
    """Return a probe for a coroutine of the current thread's asyncio loop.

    `call_soon` is the `call_soon_threadsafe` of that loop.
    """
    while_running = thread_probe()

    def while_suspended() -> WaitSample:
        return WaitSample(coroutine_line(coroutine), list(chain(coroutine))[-1:])

    def probe() -> WaitSample:
        if getattr(coroutine, "cr_running", False):
            return while_running()
        if has_gil():
            return while_suspended()
        # It may resume at any moment, so only its own thread can read its frames.
        answer: SimpleQueue[WaitSample] = SimpleQueue()
        try:
            call_soon(lambda: answer.put(while_suspended()))
            return answer.get(timeout=ANSWER_WITHIN)
        except (Empty, RuntimeError):  # the loop is busy, or closed
            return WaitSample(None, [object()])

    return probe


class RunWatchdog:
    """Watches one attempt of a run. The task that makes it runs the attempt.

    Attributes:
        probe: Finds the run; the asyncio and blocking APIs replace it with their own.
        overrun: Why the run has to end; "" within its time limit.
        is_stuck: Whether it waits for too long now.
    """

    def __init__(
        self, options: LockOptions, limit: float | None, stuck_after: float
    ) -> None:
        self.probe = trio_probe()
        self.overrun = ""
        self.is_stuck = False
        self._options = options
        self._limit = limit
        self._stuck_after = stuck_after
        self._watching = trio.CancelScope()
        self._warned: set[str | None] = set()

    def __repr__(self) -> str:
        return f"<RunWatchdog of {self._options} is_stuck={self.is_stuck}>"

    @contextmanager
    def over(self, database: Database) -> Iterator[None]:
        """Watch a block; cancel it at the time limit, and raise `TimeoutError`."""
        try:
            with trio.CancelScope() as block:
                database.spawn(self._watch, block)
                yield
        finally:
            self._watching.cancel()
            self.is_stuck = False
        if block.cancelled_caught:
            raise TimeoutError(self.overrun)

    async def _watch(self, block: trio.CancelScope) -> None:
        with self._watching:
            if self._limit is None:
                await self._watch_waits()
            else:
                await self._enforce(self._limit, block)

    async def _enforce(self, limit: float, block: trio.CancelScope) -> None:
        await trio.sleep(limit)
        self.overrun = past_limit(str(self._options), limit, self.probe().line)
        block.cancel()
        await trio.sleep(self._stuck_after)
        self._warn(self.probe().line, limit + self._stuck_after)

    async def _watch_waits(self) -> None:
        before, samples = None, 0
        while True:
            await trio.sleep(self._stuck_after / SAMPLES)
            wait = self.probe()
            before, samples = wait, samples + 1 if wait == before else 0
            self.is_stuck = False
            if samples >= SAMPLES:
                self._warn(wait.line, self._stuck_after)

    def _warn(self, line: str | None, seconds: float) -> None:
        self.is_stuck = True
        if line not in self._warned:
            self._warned.add(line)
            fields = {"job": self._options.name, "seconds": f"{seconds:g}", "at": line}
            remedy = (
                "no other node can run the job meanwhile; give it a time_limit, or, for "
                "an entry of Django's schedule, see schedule_waits"
            )
            log(logger, logging.WARNING, "job_stuck", **fields, remedy=remedy)
