"""The clock for leases on SQLite, which shows the same time to all processes of a machine.

For a node's estimate of the store's wall clock, see `store_clock`.

The lease clock is monotonic, so setting the system's time does not end any lease. However,
Linux adds an offset to the monotonic clock in each time namespace, for example in a
container that was restored or migrated. So each process subtracts the offset of its own
namespace.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

JUMP_NS: Final = 1_000_000
"""If the difference between the wall clock and the monotonic clock changes by this many
nanoseconds, the namespace's offset is read again."""


class MachineClock:
    """The monotonic clock outside of all time namespaces, in microseconds."""

    def __init__(self) -> None:
        self._offset_ns = 0
        self._lead_ns: int | None = None

    def now(self) -> int:
        """Return the time."""
        # A fork or a restore can move a running process to another time namespace. That
        # shifts its monotonic clock, but not its wall clock. So the difference between the
        # two clocks reveals the move, without a system call.
        while True:
            # Unlike `time.monotonic`, this function is not patched by freezegun.
            own = time.clock_gettime_ns(time.CLOCK_MONOTONIC)
            lead = time.clock_gettime_ns(time.CLOCK_REALTIME) - own
            if self._lead_ns is not None and abs(lead - self._lead_ns) < JUMP_NS:
                return (own - self._offset_ns) // 1000
            if (offset := _namespace_offset()) is not None:
                self._offset_ns = offset
            self._lead_ns = lead


def _namespace_offset() -> int | None:
    """Return this process's offset in nanoseconds; None if the system does not tell."""
    with suppress(FileNotFoundError, PermissionError):
        # `timens_offsets` describes the namespace of future child processes, which need not
        # be this process's own.
        if os.path.samefile("/proc/self/ns/time", "/proc/self/ns/time_for_children"):  # noqa: PTH121
            # The monotonic clock comes first; Linux 5.6 shows its number, not its name.
            _, seconds, rest, *_ = Path("/proc/self/timens_offsets").read_text().split()
            return int(seconds) * 1_000_000_000 + int(rest)
    return None
