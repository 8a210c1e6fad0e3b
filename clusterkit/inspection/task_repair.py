"""The operation `repair_task`: lets a durable task try again now, or cancels it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.entities.durable.tasks import repairs
from clusterkit.errors import BadArguments, CallError
from clusterkit.inspection.exclusion import wait_budget
from clusterkit.runtime.send.entity_router import has_not_run

if TYPE_CHECKING:
    from clusterkit.inspection.request import InspectionRequest

_LOGGED: Final = {"retry": "task_retried", "cancel": "task_cancelled"}


async def repair_task(request: InspectionRequest, action: Any, id: object) -> bool:
    """Return whether the task has changed. Unlike other operations, it starts the entity."""
    if action not in tuple(_LOGGED) or type(id) is not int:
        raise BadArguments("retry or cancel, and the id of a task are needed")
    request.hosted_kind()
    try:
        is_done = await repairs.request(
            request.runtime, request.name, action, id, wait_budget()
        )
    except CallError as error:
        if not has_not_run(error):
            request.log_change(_LOGGED[action], task_id=id, outcome="unknown")
        raise
    if is_done:
        request.log_change(_LOGGED[action], task_id=id)
    return is_done
