"""Runs a change of the ring to its end, even if its caller gives up during the handover."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, TypeVar

import trio

from clusterkit.errors import NodeDown
from clusterkit.runtime.faults import describe
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.runtime.runtime import Runtime

T = TypeVar("T")

logger = logging.getLogger("clusterkit.cluster")


async def run_detached(
    runtime: Runtime, change: Callable[[], Awaitable[T]], failed: str
) -> T:
    """Return the result of `change`; if the caller is gone, log an error as `failed`."""
    sender, results = trio.open_memory_channel[T | Exception](1)

    async def run() -> None:
        with sender:
            result: T | Exception
            try:
                result = await change()
            except Exception as error:  # noqa: BLE001 - the caller or the log gets it
                result = error
            try:
                sender.send_nowait(result)
            except trio.BrokenResourceError:
                if isinstance(result, Exception):
                    log(logger, logging.ERROR, failed, error=describe(result))

    if runtime.nursery is None:
        return await change()
    runtime.spawn(run)
    with results:
        async for result in results:
            if isinstance(result, Exception):
                raise result
            return result
    raise NodeDown("this node has ended", "unknown")
