"""`in_process` for threads."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast as typed

from trio.lowlevel import in_trio_task

from clusterkit.blocking.bridge import running_loop
from clusterkit.clock import simulated_clock
from clusterkit.errors import ConfigError
from clusterkit.processes.calls import outcome_of
from clusterkit.processes.pickles import pack_call, unpack_outcome
from clusterkit.processes.waiting import ThreadWaiter

if TYPE_CHECKING:
    from collections.abc import Callable

P = ParamSpec("P")
R = TypeVar("R")


def in_process(function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
    """Run a CPU-bound function in a child process, and block this thread until it ends.

        def thumbnail(request):
            return HttpResponse(blocking.in_process(resize, request.body))

    `function`, `args` and `kwargs` follow the rules of `clusterkit.in_process`, whose
    children this shares. Nothing can cancel a thread, so a step's `timeout` kills the child
    only if the step is an `async def` that awaits `in_process`.

    Raises:
        ConfigError: This thread runs an event loop.
    """
    if simulated_clock.get() is None and (in_trio_task() or running_loop()):
        raise ConfigError(
            "blocking.in_process would block this event loop; write `await in_process(…)` "
            "or `await aio.in_process(…)` in an `async def`"
        )
    work = outcome_of(pack_call(function, args, kwargs), ThreadWaiter())
    outcome: Any = None
    try:
        work.send(None)
    except StopIteration as end:
        outcome = end.value
    return typed("R", unpack_outcome(outcome))
