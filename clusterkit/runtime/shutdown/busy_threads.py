"""Finds work in threads, which goes on although a shutdown has cancelled its handler."""

from __future__ import annotations

import threading
from typing import Final

from clusterkit.introspection import stack_of
from clusterkit.trio_internals import THREAD_JOB

_WORKERS: Final = {
    THREAD_JOB,
    ("concurrent.futures.thread", "_WorkItem.run"),
    ("anyio._backends._asyncio", "WorkerThread.run"),
}
"""The module and name of each function that calls the work of a pool's thread."""

_IDLE: Final = "queue", "Queue.get"
"""What a thread of anyio calls while it has no work."""

_OWN: Final = ("clusterkit.store.", "clusterkit.cli.", "clusterkit.net.")
"""Packages whose threads end with the node."""


def are_threads_busy() -> bool:
    """Return whether another thread does work for trio, anyio or an executor."""
    threads = {thread.ident for thread in threading.enumerate()}
    return any(map(_is_busy, filter(None, threads - {threading.get_ident()})))


def _is_busy(thread: int) -> bool:
    calls = [
        (str(frame.f_globals.get("__name__")), frame.f_code.co_qualname)
        for frame, _ in stack_of(thread)
    ]
    if any(module.startswith(_OWN) for module, _ in calls):
        return False
    pairs = zip(calls, [*calls[1:], None], strict=False)
    return any(call in _WORKERS and work != _IDLE for call, work in pairs)
