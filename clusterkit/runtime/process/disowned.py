"""Frees the name of an actor whose start was cancelled, so that a retry can use it.

Such an actor is *disowned*. It may still clean up, or hang in a thread. The children that
its `init` has started give up their names, too.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import ActorDown
from clusterkit.runtime.process.supervised import SupervisedProcess

if TYPE_CHECKING:
    from clusterkit.runtime.process.lifecycle import StopRequest
    from clusterkit.runtime.process.process import Process

CLEANUP_TIME: Final = 0.1
"""Seconds that a retry waits, so that a quick `terminate` comes before the new `init`."""


async def free_name(holder: Process, name: str) -> None:
    """Take a name from a disowned actor; return at once if `holder` is not disowned.

    A holder that is slow to end goes on under a generated name. So its end does not
    fail the calls to its successor, and a shutdown still waits for it.
    """
    request, runtime = _disowning(holder), holder.runtime
    if request is None:
        return
    with trio.move_on_after(CLEANUP_TIME):
        await request.done.wait()
    if holder.name == name and runtime.registry.get(name) is holder:
        holder.refuse_calls(ActorDown("the start of the actor was cancelled"))
        runtime.inbound_calls.fail_calls_to(name, "shutdown")
        runtime.monitors.ended(name, "shutdown")
        runtime.release(holder)
        holder.name = runtime.registry.claim(None, holder)


def _disowning(process: Process) -> StopRequest | None:
    """Return the stop request that has disowned this actor or one of its supervisors."""
    if process.stop_request is not None and process.stop_request.is_disowned:
        return process.stop_request
    if isinstance(process, SupervisedProcess) and process.siblings is not None:
        return _disowning(process.siblings.supervisor)
    return None
