"""Detects handlers that block the event loop, and logs which actor it was.

A handler that computes for a second stops all actors and links of its node. A task that
sleeps for `BEAT` seconds at a time measures how late it wakes up. While it is late, a
thread finds the actor that runs, and the line at which the event loop's thread is. So
handling a message costs no extra time.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.introspection import stack_of
from clusterkit.logs import log
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.registry import Registry

logger = logging.getLogger("clusterkit.cluster")

BEAT: Final = 0.1
"""Seconds between two measurements."""

LATELY: Final = 600
"""Number of measurements that `lag` covers: those of one minute."""


class Watchdog:
    """Measures how long one event loop is blocked.

    Args:
        registry: The node's actors and entities.
        held_after: Seconds of blocking from which it is logged.
    """

    def __init__(self, registry: Registry, held_after: float) -> None:
        self._registry = registry
        self._held_after = held_after
        self._lags: deque[float] = deque([0.0], maxlen=LATELY)
        self._beat = time.monotonic()
        self._thread = threading.get_ident()
        self._culprit: dict[str, Any] = {}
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
        try:
            while True:
                self._beat = time.monotonic()
                await trio.sleep(BEAT)
                self._note(time.monotonic() - self._beat - BEAT)
        finally:
            self._over.set()

    def _note(self, lag: float) -> None:
        self._lags.append(max(lag, 0.0))
        if lag >= self._held_after:
            seconds = f"{lag:.1f}"
            log(logger, logging.WARNING, "loop_held", seconds=seconds, **self._culprit)
        self._culprit = {}

    def _inspect(self) -> None:
        """Note what the event loop's thread is doing whenever the loop is late."""
        while not self._over.wait(min(self._held_after / 2, threading.TIMEOUT_MAX)):
            late = time.monotonic() - self._beat - BEAT
            if late > self._held_after / 2:
                found = culprit(self._registry, self._thread)
                # The handler may have ended while this thread waited for its turn.
                if "actor" in found or not self._culprit:
                    self._culprit = found


def culprit(registry: Registry, thread: int) -> dict[str, Any]:
    """Return the actor that runs in a thread, its current event, and the source line.

    The actor is not taken from the stack: without the GIL, reading the variables of
    another thread can crash the interpreter.

    Returns:
        Log fields: `at`, and if there is an actor `actor` and `handling`.
    """
    found = {}
    if stack := stack_of(thread):
        frame, line = stack[-1]
        found["at"] = f"{frame.f_code.co_filename}:{line}"
    running = [
        (process, item[0])
        for process in registry.table.copy().values()  # the node goes on changing it
        if (item := process.current) is not None and _runs(process)
    ]
    if not running:
        return found
    # A plain handler may run in the task of the actor that has called it.
    process, record = max(running, key=lambda each: each[0].awaits_message)
    event = record[m.EVENT] if len(record) > m.EVENT else "info"
    return {"actor": process.name, "handling": event, **found}


def _runs(process: Process) -> bool:
    """Return whether an actor that has a current message runs, and does not await."""
    if process.awaits_message:  # then another task runs its plain handler
        return True
    task = process.task
    return task is not None and getattr(task.coro, "cr_running", False)
