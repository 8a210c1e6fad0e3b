"""What blocks an event loop from outside: garbage collections, and threads with the GIL.

CPU-bound threads can stall a node's event loop, because they compete with it for the GIL.
The node then lowers `sys.setswitchinterval` until those threads stop, unless the program
has set the interval itself. A shorter interval does not help against a single long call
that holds the GIL, such as `json.loads` of a huge text.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections import deque
from contextlib import suppress
from functools import partial
from itertools import pairwise, repeat
from math import isclose
from typing import Final

from clusterkit.clock import monotonic

DEFAULT_INTERVAL: Final = 0.005
SHORT_INTERVAL: Final = 0.0005
"""Values for `sys.setswitchinterval`. After each system call, the event loop waits about one
interval for each busy thread. An interval of 0.1 ms helps no more, and slows the threads by
a quarter."""

BUSY_SECONDS: Final = 0.002
"""A thread counts as busy if it uses more CPU time than this while `busiest_thread`
measures. A thread that only polls uses less."""


class CollectionTimes:
    """Times the latest garbage collections, while `callback` is in `gc.callbacks`."""

    def __init__(self) -> None:
        self._marks: deque[tuple[str, float]] = deque(maxlen=2048)
        # The callback reads the property of its phase, which appends a mark. The callback
        # runs no Python code, because a signal handler would run there, and a
        # `KeyboardInterrupt` would be lost.
        phases = {}
        for phase in ("start", "stop"):
            marks = zip(repeat(phase), iter(monotonic, None))
            phases[phase] = property(partial(next, map(self._marks.append, marks)))
        self.callback = partial(getattr, type("Phases", (), phases)())

    def seconds_since(self, since: float) -> float:
        """Return the total duration of the collections since the monotonic time `since`."""
        return sum(
            end - start
            for (phase, start), (_, end) in pairwise(self._marks.copy())
            if phase == "start" and start >= since
        )


class SwitchInterval:
    """Makes threads pass on the GIL sooner, unless the program has set its own interval."""

    def shorten(self) -> None:
        """Use the short interval until `restore`."""
        if isclose(sys.getswitchinterval(), DEFAULT_INTERVAL):
            _shortening.add(self)
            sys.setswitchinterval(SHORT_INTERVAL)

    def restore(self) -> None:
        """Undo `shorten`."""
        if self in _shortening:
            if isclose(sys.getswitchinterval(), SHORT_INTERVAL):
                sys.setswitchinterval(DEFAULT_INTERVAL)
            _shortening.discard(self)


_shortening: Final[set[SwitchInterval]] = set()


def _restore_in_child() -> None:
    for interval in _shortening.copy():
        interval.restore()


os.register_at_fork(after_in_child=_restore_in_child)


def busiest_thread(besides: int) -> threading.Thread | None:
    """Return the other thread that uses most CPU in the next 20 ms; None except on Linux."""
    before = _cpu_times()
    time.sleep(0.02)  # noqa: TID251 - in the thread of the watchdog
    used = {
        thread: seconds - before[thread]
        for thread, seconds in _cpu_times().items()
        if seconds > before.get(thread, seconds) + BUSY_SECONDS
        and thread.ident not in (besides, threading.get_ident())
    }
    return max(used, key=used.__getitem__, default=None)


def _cpu_times() -> dict[threading.Thread, float]:
    times = {}
    for thread in threading.enumerate():
        if sys.platform == "linux" and (number := thread.native_id):
            # Compute the thread's clock id here, because `pthread_getcpuclockid` crashes for
            # a thread that has ended.
            with suppress(OSError):  # the thread has ended
                times[thread] = time.clock_gettime(~number << 3 | 6)
    return times
