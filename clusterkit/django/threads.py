"""Runs blocking work for a host's event loop.

A cancelled caller leaves its thread behind. The work runs in executors, because the process
waits for their threads at its exit, and not for trio's. So a reload lets a short task finish.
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

# Fixed threads, because each keeps its connection.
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
    """Call a function that may take hours, so that no other call must wait for it."""

    def wait() -> T:
        with ThreadPoolExecutor(1, "django") as thread:
            result = thread.submit(function, *args)
            thread.submit(db.connections.close_all)
        return result.result()

    return await trio.to_thread.run_sync(
        wait, abandon_on_cancel=True, limiter=_UNLIMITED
    )
