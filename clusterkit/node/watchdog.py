"""Detects handlers that block the event loop, and logs which actor it was.

A handler that computes for a second stops all actors and links of its node. A task that
sleeps for `BEAT` seconds at a time measures how late it wakes up. While that task is
overdue, a thread finds the actor that runs, and the line at which the event loop's thread
is. So handling a message costs no extra time.

The cause may also be many short handlers in one pass of the loop, a garbage collection, or
threads that compute. While such threads delay the loop, the watchdog shortens the
interpreter's switch interval.
"""

from __future__ import annotations

import gc
import logging
import threading
import time
from collections import Counter, deque
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.time_limits import is_application
from clusterkit.clock import monotonic
from clusterkit.introspection import has_gil, stack_of
from clusterkit.node.interpreter_load import (
    CollectionTimes,
    SwitchInterval,
    busiest_thread,
)
from clusterkit.structured_logging import log
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from collections.abc import Iterable
    from types import FrameType

    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.registry import Registry

logger = logging.getLogger("clusterkit.cluster")

BEAT: Final = 0.1
"""Seconds between two measurements."""

LATELY: Final = 600
"""Number of measurements that `lag` covers: those of one minute."""

BUSY_SHARE: Final = 0.1
"""Share of a core above which other threads count as busy. It is low because threads get
little CPU time on a loaded machine."""

THREADS: Final = {
    "cause": "other threads hold the GIL",
    "remedy": "run Python code that computes with in_process",
}
COLLECTION: Final = {
    "cause": "garbage collection",
    "remedy": "keep fewer objects; outside of cluster-cli run, also call gc.freeze() after the start",
}
CROWD: Final = {
    "cause": "many handlers, hooks or tasks in a row",
    "remedy": "add nodes, or move their work to a thread or process",
}


class Watchdog:
    """Measures how long one event loop is blocked.

    Args:
        registry: The node's actors and entities.
        held_after: A warning is logged if the loop is blocked for at least this many seconds.
    """

    def __init__(self, registry: Registry, held_after: float) -> None:
        self._registry = registry
        self._held_after = held_after
        self._lags: deque[float] = deque([0.0], maxlen=LATELY)
        self._beat = monotonic()
        self._thread = threading.get_ident()
        self._culprit: dict[str, Any] = {}
        self._rival: dict[str, str] = {}  # log fields of the busiest other thread
        self._places: Counter[object] = Counter()  # where the late loop was seen
        self._runs: Counter[FrameType] = Counter()  # the handlers that were seen
        self._collections = CollectionTimes()
        self._interval = SwitchInterval()
        self._over = threading.Event()

    def __repr__(self) -> str:
        return f"<Watchdog lag={self.lag:.3f}>"

    @property
    def lag(self) -> float:
        """Longest time that the loop was blocked in the last minute, in seconds."""
        return max(self._lags)

    async def run(self) -> None:
        """Measure until cancelled."""
        thread = threading.Thread(target=self._inspect, name="watchdog", daemon=True)
        thread.start()
        gc.callbacks.append(self._collections.callback)
        try:
            while True:
                await self._measure()
        finally:
            self._over.set()
            self._interval.restore()
            gc.callbacks.remove(self._collections.callback)

    async def _measure(self) -> None:
        self._beat = monotonic()
        self._culprit, self._rival, self._places = {}, {}, Counter()
        self._runs = Counter()
        own, total = time.thread_time(), time.process_time()
        await trio.sleep(BEAT)
        lag = max(monotonic() - self._beat - BEAT, 0.0)
        own, total = time.thread_time() - own, time.process_time() - total
        self._lags.append(lag)
        has_rivals = has_gil() and total - own > max(own, BUSY_SHARE * (BEAT + lag))
        if not has_rivals:
            self._interval.restore()
        elif lag > BEAT:
            self._interval.shorten()
        if lag >= self._held_after:
            cause = self._cause(lag, has_rivals=has_rivals)
            log(logger, logging.WARNING, "loop_held", seconds=f"{lag:.1f}", **cause)

    def _cause(self, lag: float, *, has_rivals: bool) -> dict[str, Any]:
        if self._collections.seconds_since(self._beat) > lag / 2:
            return {**self._culprit, **COLLECTION}
        # A loop that only competes for the GIL moves on between two samples of its stack.
        looks = list(self._places.values())
        is_blocked = 2 * max(looks, default=0) > max(sum(looks), 2)
        if has_rivals and not is_blocked:
            return {**self._rival, **THREADS}
        runs = list(self._runs.values())
        if runs and 2 * max(runs) <= sum(runs):  # no single handler is to blame
            return {**self._culprit, **CROWD}
        return self._culprit

    def _inspect(self) -> None:
        """Note what the threads are doing whenever the loop is late.

        It takes two samples (`_look`) to tell many short handlers from one long one. They
        are taken when the loop is late by 1/2 and 3/4 of `held_after`. Later samples are up
        to half of `held_after` apart. Taking a sample lasts 20 ms.
        """
        pause = self._held_after / 2
        while not self._over.wait(min(pause, threading.TIMEOUT_MAX)):
            late = monotonic() - self._beat - BEAT
            if (pause := self._held_after / 2 - late) <= 0:
                self._look()
                pause = min(late, self._held_after) / 2
        self._interval.restore()

    def _look(self) -> None:
        found = culprit(self._registry, self._thread)
        # The handler may have ended while this thread waited for its turn.
        if "actor" in found or not self._culprit:
            self._culprit = found
        began, stack = monotonic(), stack_of(self._thread)
        self._runs.update(_entries(frame for frame, _ in stack)[-1:])
        if rival := busiest_thread(besides=self._thread):
            self._rival = {"thread": rival.name, **_line_of(rival.ident or 0)}
        if monotonic() - began < BEAT:  # otherwise this thread lacks the GIL, too
            self._places[tuple(stack[-1:])] += 1
        if rival and has_gil():
            self._interval.shorten()  # the loop may not get to that for seconds


def _entries(frames: Iterable[FrameType]) -> list[FrameType]:
    """Return the frames of the application that the runtime has called."""
    return [
        frame
        for caller, frame in pairwise(frames)
        if is_application(frame) and not is_application(caller)
    ]


def _line_of(thread: int) -> dict[str, str]:
    if not (stack := stack_of(thread)):
        return {}
    frame, line = stack[-1]
    return {"at": f"{frame.f_code.co_filename}:{line}"}


def culprit(registry: Registry, thread: int) -> dict[str, Any]:
    """Return the actor that runs in a thread, its current event, and the source line.

    The actor is not taken from the stack: without the GIL, reading the variables of
    another thread can crash the interpreter.

    Returns:
        Log fields: `at`, and if there is an actor `actor` and `handling`.
    """
    found = _line_of(thread)
    # The node goes on changing its table.
    running = [one for one in registry.table.copy().values() if _runs(one)]
    if len(running) > 1:  # an actor may run on the stack of the one that has called it
        running = _innermost(running, thread)
    if not running or (item := running[0].current) is None:
        return found
    event = item[0][m.EVENT] if len(item[0]) > m.EVENT else "info"
    return {"actor": running[0].name, "handling": event, **found}


def _runs(process: Process) -> bool:
    """Return whether the task of an actor runs, and does not await."""
    task = process.task
    return task is not None and getattr(task.coro, "cr_running", False)


def _innermost(running: list[Process], thread: int) -> list[Process]:
    """Return those actors whose tasks are on a thread's stack, the innermost first."""
    if not has_gil():
        return []
    by_frame = {one.task.coro.cr_frame: one for one in running if one.task}
    frames = (frame for frame, _ in reversed(stack_of(thread)))
    return [by_frame[frame] for frame in frames if frame in by_frame]
