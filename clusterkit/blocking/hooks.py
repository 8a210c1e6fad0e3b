"""Hooks of programs without an event loop: they run in threads."""

from __future__ import annotations

from functools import wraps
from typing import Any

from trio import CapacityLimiter, to_thread

from clusterkit.runtime.django_connections import as_request


def in_thread(function: Any, limiter: CapacityLimiter | None = None) -> Any:
    """Wrap a plain hook in an async function for trio, which runs it in a thread.

    A value that is not callable is returned unchanged, so that the method that receives
    it raises its usual error.
    """
    if not callable(function):
        return function

    @wraps(function, updated=())  # so the hook ends with the actor that owns it
    async def wrapped(*args: Any) -> Any:
        return await to_thread.run_sync(as_request, function, *args, limiter=limiter)

    return wrapped
