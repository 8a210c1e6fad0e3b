"""Runs blocking work for a host's event loop. A cancelled caller leaves its thread behind."""

from __future__ import annotations

from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio
from django import db

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")

_FEW: Final = trio.CapacityLimiter(4)  # each thread opens a connection
_UNLIMITED: Final = trio.CapacityLimiter(inf)


async def in_thread(function: Callable[..., T], *args: Any) -> T:
    """Call a function that makes a few queries on Django's connection."""
    return await _run(_FEW, partial(function, *args))


async def in_own_thread(function: Callable[..., T], *args: Any) -> T:
    """Call a function that may take hours, so that no other call must wait for it."""
    return await _run(_UNLIMITED, partial(function, *args))


async def _run(limiter: trio.CapacityLimiter, function: Callable[[], T]) -> T:
    def work() -> T:
        try:
            return function()
        finally:
            db.connections.close_all()  # trio ends idle threads, which would leak them

    return await trio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=limiter)
