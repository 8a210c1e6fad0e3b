"""Runs blocking work for a host's event loop.

If the caller is cancelled, it stops waiting at once, and its thread runs on. The work runs in a
`ThreadPoolExecutor`, because Python waits for an executor's threads at exit, but not for trio's
threads. So when `run --reload` restarts the host, a short task can still finish.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from math import inf
from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio
from django import db

from clusterkit.django.database import like_a_request

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")

# A fixed set of threads, because each thread keeps a database connection of its own.
_FEW: Final = ThreadPoolExecutor(4, "django")
_AWAITING_FEW: Final = trio.CapacityLimiter(4)
_UNLIMITED: Final = trio.CapacityLimiter(inf)


async def in_thread(function: Callable[..., T], *args: Any) -> T:
    """Call a function that makes a few queries on Django's connection."""

    def wait() -> T:
        return _FEW.submit(like_a_request()(function), *args).result()

    return await trio.to_thread.run_sync(
        wait, abandon_on_cancel=True, limiter=_AWAITING_FEW
    )


async def in_own_thread(function: Callable[..., T], *args: Any) -> T:
    """Call a function in a thread of its own, so that it can take hours and block no other call."""

    def wait() -> T:
        with ThreadPoolExecutor(1, "django") as thread:
            result = thread.submit(function, *args)
            thread.submit(db.connections.close_all)
        return result.result()

    return await trio.to_thread.run_sync(
        wait, abandon_on_cancel=True, limiter=_UNLIMITED
    )
