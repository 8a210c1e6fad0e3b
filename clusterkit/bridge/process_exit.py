"""Ends the nodes and clients that are still open when their process ends.

`atexit` does that, except in a child that `multiprocessing` has forked. Such a child runs
its finalizers, joins its threads, and calls `os._exit`. So it gets a finalizer.
"""

from __future__ import annotations

import atexit
import os
import sys
import threading
from functools import cache
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable

_LAST: Final = -sys.maxsize
"""The priority of the finalizer. Those of the program may still use a node."""

_CLOSER: Final = "clusterkit-exit"

_open: Final[dict[Callable[[], None], None]] = {}


def register(close: Callable[[], None]) -> None:
    """Call a function at the end of this process."""
    atexit.register(close)
    _open[close] = None
    if (util := sys.modules.get("multiprocessing.util")) is not None:
        _add_finalizers(util, os.getpid())
        if util.is_exiting():  # a thread has outlived the finalizers
            _end_child()


def unregister(close: Callable[[], None]) -> None:
    """Undo `register`, if that was called."""
    atexit.unregister(close)
    _open.pop(close, None)


@cache
def _add_finalizers(util: Any, _pid: int) -> None:
    def add(_: object = None) -> None:
        util.Finalize(None, _end_child, exitpriority=_LAST)

    add()
    # A node may start during the fork, before the child clears its finalizers.
    util.register_after_fork(util, add)


def _end_child() -> None:
    import multiprocessing  # noqa: PLC0415 - the program has imported it

    if (
        not _open
        or multiprocessing.parent_process() is None
        or multiprocessing.get_start_method(allow_none=True) == "spawn"
    ):
        return
    if _program_threads():  # some end only after the finalizers have returned
        threading.Thread(target=_close_all, name=_CLOSER, daemon=False).start()
    else:
        _close_all()


def _program_threads() -> list[threading.Thread]:
    """Return the threads that the process waits for. They may still use a node."""
    main = threading.main_thread()
    threads = (t for t in threading.enumerate() if t.is_alive() and not t.daemon)
    return [t for t in threads if t is not main and t.name != _CLOSER]


def _close_all() -> None:
    while threads := _program_threads():
        threads[0].join()
    for close in reversed(list(_open)):
        close()
