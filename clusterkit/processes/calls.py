"""`in_process` for trio. The other fronts have theirs in a `processes.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, ParamSpec, TypeVar, cast as typed

from trio.lowlevel import checkpoint_if_cancelled, in_trio_task

from clusterkit.clock import simulated_clock
from clusterkit.errors import ConfigError
from clusterkit.processes.children import CHILDREN
from clusterkit.processes.pickles import pack_call, run_call, unpack_outcome
from clusterkit.processes.waiting import TrioWaiter

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.processes.waiting import CallerWaits

P = ParamSpec("P")
R = TypeVar("R")


async def in_process(
    function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs
) -> R:
    """Run a CPU-bound function in a child process; return or raise what it does.

        def shortest(a: Point, b: Point) -> int: ...


        class Router(GenServer):
            @call
            async def route(self, a: Point, b: Point) -> int:
                return await in_process(shortest, a, b)

    It works in any coroutine on trio. See also `aio.in_process` and `blocking.in_process`.
    A process runs one such call for each core at a time, and the others wait in order.
    With several worker processes, each has its own children.

    `function` must be defined at the top level of a module. Its `args`, its `kwargs` and its
    result are pickled. The child imports that module, after it has set Django up if your
    process has. So a function of the main script needs the usual
    `if __name__ == "__main__":`.

    A child stays for later calls, so `functools.cache` keeps what it has loaded. It ignores
    Ctrl-C and SIGTERM, so that a shutdown can finish its work, and dies with your process.
    In a simulation the function runs in place, on pickled copies, and takes no time.

    Raises:
        ChildProcessError: The child has died, which fails no other call. Or the function
            has raised `SystemExit`, or an error that cannot be pickled.
        TypeError: The function is an `async def`, or something cannot be pickled.
        ConfigError: The child cannot import the main script safely.

    Cancellation:
        Kills the child, and the processes that it has started. So does a `time_limit`. The
        next call starts a new child, so a limit must leave time for its imports.
    """
    if not in_trio_task():
        raise ConfigError("this code does not run on trio; use aio.in_process here")
    await checkpoint_if_cancelled()
    outcome = await outcome_of(pack_call(function, args, kwargs), TrioWaiter())
    return typed("R", unpack_outcome(outcome))


async def outcome_of(call: bytes, waiter: CallerWaits) -> bytes | bytearray:
    """Run a packed call in a child, or in place in a simulation; return its packed outcome."""
    if simulated_clock.get() is None:
        return await CHILDREN.ask(call, waiter)
    await waiter.checkpoint()
    return run_call(call)  # virtual time would not wait for a process
