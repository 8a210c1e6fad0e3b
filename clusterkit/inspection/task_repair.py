"""Lets durable tasks try again now, or cancels them: `repair_task`, and its sender."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.entities.durable.tasks import repairs
from clusterkit.errors import BadArguments, CallError, ClusterError, Rejected
from clusterkit.inspection.exclusion import wait_budget
from clusterkit.inspection.sender import ask, cause_of
from clusterkit.runtime.send.entity_router import has_not_run

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from clusterkit.inspection.request import InspectionRequest
    from clusterkit.inspection.requester import Requester
    from clusterkit.runtime.runtime import Runtime

BATCH: Final = 50
"""Tasks that are changed at once. Each may start an entity."""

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


async def ask_repair(
    runtime: Runtime,
    requester: Requester,
    action: str,
    task: Mapping[str, Any],
    timeout: float,
    *,
    is_named: bool,
) -> bool:
    """Let its owner retry or cancel a listed task; return whether that has changed it.

    A saga that has diverged is retried only if its entity `is_named` by the operator.
    """
    send = partial(
        ask, runtime, requester=requester, action=f"{action}_tasks", timeout=timeout
    )
    name, step = f"{task['kind']}/{task['key']}", task["step"]
    if action == "retry" and not is_named and step and step["diverged"]:
        refused = await send("admit", f"{task['kind']}/", {"keys": [task["key"]]})
        raise Rejected(
            refused.get(
                task["key"],
                f"{name} has diverged, so a step may act again; check its steps, then "
                f"`tasks retry --of {name}`",
            )
        )
    return bool(await send("repair_task", name, {"action": action, "id": task["id"]}))


async def repair_tasks(
    runtime: Runtime,
    requester: Requester,
    action: str,
    tasks: Iterable[Mapping[str, Any]],
    timeout: float,
    *,
    is_named: bool = False,
) -> dict[str, Any]:
    """Run `ask_repair` concurrently; return how many have `changed`, and the `failures`."""
    changed, failures = [], []

    async def repair(task: Mapping[str, Any]) -> None:
        try:
            changed.append(
                await ask_repair(
                    runtime, requester, action, task, timeout, is_named=is_named
                )
            )
        except ClusterError as error:
            failures.append(failure(task, error))

    async with trio.open_nursery() as nursery:
        for task in tasks:
            nursery.start_soon(repair, task)
    return {"changed": sum(changed), "failures": failures}


def failure(task: Mapping[str, Any], error: ClusterError) -> dict[str, Any]:
    """Return an item of `failures`."""
    return {
        "key": task["key"],
        "id": task["id"],
        "error": cause_of(error),
        "code": error.code,
    }
