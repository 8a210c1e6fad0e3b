"""`in_process` for asyncio."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast as typed

from trio.lowlevel import in_trio_task

from clusterkit.errors import ConfigError
from clusterkit.processes.calls import outcome_of
from clusterkit.processes.pickles import pack_call, unpack_outcome

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Future

P = ParamSpec("P")
R = TypeVar("R")


async def in_process(
    function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs
) -> R:
    """Run a CPU-bound function in a child process; return or raise what it does.

        class Router(aio.GenServer):
            @call
            async def route(self, a: Point, b: Point) -> int:
                return await aio.in_process(shortest, a, b)

    `function`, `args` and `kwargs` follow the rules of `clusterkit.in_process`, whose
    children this shares.
    """
    if in_trio_task():
        raise ConfigError("this code runs on trio; use clusterkit.in_process here")
    outcome = await outcome_of(pack_call(function, args, kwargs), AsyncioWaiter())
    return typed("R", unpack_outcome(outcome))


class AsyncioWaiter:
    """The `CallerWaits` of a task of asyncio."""

    async def checkpoint(self) -> None:
        """Let other tasks run."""
        await asyncio.sleep(0)

    async def until_done(self, future: Future[Any]) -> None:
        """Wait for a future that any thread may complete."""
        await asyncio.wrap_future(future)

    async def until_ready(self, descriptor: int, *, to_write: bool) -> None:
        """Wait until a socket can be read, or written."""
        loop, ready = asyncio.get_running_loop(), asyncio.Event()
        (loop.add_writer if to_write else loop.add_reader)(descriptor, ready.set)
        try:
            await ready.wait()
        finally:
            (loop.remove_writer if to_write else loop.remove_reader)(descriptor)
