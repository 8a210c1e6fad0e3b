"""Runs blocking work for a host's event loop. A cancelled caller leaves its thread behind."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio

from clusterkit.django.database import like_a_request

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")

_FEW: Final = trio.CapacityLimiter(4)  # each thread opens a connection
_UNLIMITED: Final = trio.CapacityLimiter(inf)


async def in_thread(function: Callable[..., T], *args: Any) -> T:
    """Call a function that makes a few queries on Django's connection."""
    work = like_a_request()(function)
    return await trio.to_thread.run_sync(
        work, *args, abandon_on_cancel=True, limiter=_FEW
    )


async def in_own_thread(work: Callable[..., T], *args: Any) -> T:
    """Call a function that may take hours, so that no other call must wait for it."""
    return await trio.to_thread.run_sync(
        work, *args, abandon_on_cancel=True, limiter=_UNLIMITED
    )
