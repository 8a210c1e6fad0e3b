"""The operation `end`: stops an entity, even in the middle of a handler that hangs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.time_limits import application_coroutine, waiting_line
from clusterkit.errors import CallTimeout
from clusterkit.inspection.exclusion import poll_until, start_blocked, wait_budget
from clusterkit.runtime.process.crash_log import handler_of
from clusterkit.trio_internals import Interrupted, interrupt
from clusterkit.wire.messages import EVENT

if TYPE_CHECKING:
    from trio.lowlevel import Task

    from clusterkit.entities.activation import Activation
    from clusterkit.inspection.request import InspectionRequest

GRACE: Final = 0.5
"""Seconds that a handler gets to return by itself."""

CLEAN_UP: Final = 1.25
"""Seconds for the clean-up after an interruption. Then that is interrupted, too."""


async def end(request: InspectionRequest) -> dict[str, Any]:
    """End the run of an entity. A message or a timer starts it again.

    Returns:
        `node`; `ended`, which is False if it did not run; and `handler`, the one that was
        interrupted, or None. A worker or a key in `always` also has `restarts`.
    """
    kind = request.hosted_kind()
    async with start_blocked(request):
        activation, handler = request.activation, None
        is_running = activation is not None and activation.is_running
        if activation is not None and is_running:
            try:
                handler = await stop(activation, request.requester.name)
            finally:  # it will end, even if this request times out first
                request.log_change("entity_ended", handler=handler)
    result = {"node": request.runtime.name, "ended": is_running, "handler": handler}
    if kind.is_pool or request.name in kind.always:
        result["restarts"] = True
    return result


async def stop(activation: Activation, by: str) -> str | None:
    """Stop an entity, inside `start_blocked`. Return the handler that was interrupted.

    An interruption is a crash: a durable entity undoes the turn, and another one loses
    what it has not saved.

    Raises:
        CallTimeout: The entity has not stopped in time.
    """
    runtime = activation.runtime
    deadline, pause, handler = runtime.now() + wait_budget(), GRACE, None
    former = activation.server

    def has_ended() -> bool:
        # A worker restarts at once, even inside `start_blocked`.
        is_replaced = activation.kind.is_pool and activation.server is not former
        return is_replaced or not activation.is_running

    activation.paused = False
    activation.close("shutdown")
    while not await poll_until(has_ended, min(pause, max(deadline - runtime.now(), 0))):
        if runtime.now() >= deadline:
            raise _not_ended(activation)
        interrupted = _interrupt(activation, by)
        handler, pause = handler or interrupted, CLEAN_UP if interrupted else GRACE
    return handler


def _interrupt(activation: Activation, by: str) -> str | None:
    """Interrupt the application's code, never a commit; return the name of the handler."""
    concurrent = [handler_of(record) for _, record in activation.concurrent_tasks()]
    activation.abort_drain()
    task, current = _busy_task(activation), activation.current
    if task is None or (coroutine := application_coroutine(task)) is None:
        return next(iter(concurrent), None)
    if (turn := activation.task_turn()) is not None:
        turn.run.cut()  # or its hook would take the interruption for the task's failure
    interrupt(task, Interrupted(f"{by} has ended {activation.name}"))
    if current is not None and len(current[0]) > EVENT:
        return handler_of(current[0])
    return str(coroutine.__name__)


def _busy_task(activation: Activation) -> Task | None:
    """Return the entity's own task, or the task that is inside `run.turn()`."""
    turn = activation.task_turn()
    return activation.task if turn is None else turn.task


def _not_ended(activation: Activation) -> CallTimeout:
    task = _busy_task(activation)
    line = task and waiting_line(task)
    if not line:
        return CallTimeout(f"{activation.name} is still ending; try again")
    return CallTimeout(
        f"{activation.name} does not end: its code at {line} cannot be interrupted, or "
        f"ignores that; restart {activation.runtime.name}"
    )
