"""The operations on the groups of a kind's tasks, for the dashboard.

An error has only its class, so the groups may be wider than those of the command line.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import BadArguments
from clusterkit.inspection import task_groups as lists
from clusterkit.inspection.exclusion import wait_budget
from clusterkit.inspection.live_tasks import with_live
from clusterkit.inspection.outcome_list import select_failed
from clusterkit.inspection.task_list import TaskFilter, select
from clusterkit.inspection.task_repair import BATCH, repair_tasks

if TYPE_CHECKING:
    from clusterkit.inspection.request import InspectionRequest

_MOST: Final = 20_000
"""Failing tasks, and active ones, that `task_groups` counts."""


async def task_groups(request: InspectionRequest) -> dict[str, Any]:
    """Return the groups as `rows`, and whether there are `more` tasks than they count."""
    groups, cut = lists.Groups(), set()
    deadline = request.runtime.now() + wait_budget() / 2
    for source in lists.SOURCES:
        after = None
        for _ in range(0, lists.SAMPLE.get(source, _MOST), lists.PAGE):
            tasks, after = await _page(request, source, after)
            request.admit({task["key"] for task in tasks})
            groups.add(tasks)
            if after is None or request.runtime.now() > deadline:
                break
        if after is not None:
            cut.add(source)
    return {"rows": groups.rows(cut), "more": bool(cut)}


async def group_tasks(
    request: InspectionRequest, group: object, after: object = None
) -> dict[str, Any]:
    """Return some tasks of a group as `rows`, perhaps none, and the next `after`."""
    deadline = request.runtime.now() + wait_budget() / 4
    while True:
        tasks, after = await _page(request, lists.list_of(group), after)
        rows = [task for task in tasks if task["group"] == group]
        if rows or after is None or request.runtime.now() > deadline:
            break
    if rows[BATCH:]:
        rows, after = rows[:BATCH], [rows[BATCH - 1]["key"], rows[BATCH - 1]["id"]]
    request.admit({task["key"] for task in rows})
    return {"rows": rows, "after": after}


async def repair_group(
    request: InspectionRequest, action: Any, group: object, after: object = None
) -> dict[str, Any]:
    """Retry or cancel the tasks of `group_tasks`; add its `after` to what `repair_tasks` says."""
    lists.check_action(action, group)
    page = await group_tasks(request, group, after)
    done = await repair_tasks(
        request.runtime, request.requester, action, page["rows"], wait_budget()
    )
    return done | {"after": page["after"]}


async def _page(
    request: InspectionRequest, source: str, after: object
) -> tuple[list[dict[str, Any]], list[Any] | None]:
    kind = request.hosted_kind().name
    match after or ("", 0):
        case [str(key), int(number)]:
            last = kind, key, number
        case _:
            raise BadArguments("after must be the key and the id of a task")
    which = TaskFilter(
        kind, None, None, source == lists.FAILING, source == lists.ACTIVE
    )
    read = select_failed if source == lists.ENDED else select
    work = partial(read, which, last, lists.PAGE, lambda _: "")
    tasks = await with_live(
        request, await request.store.database().read_in_background(work)
    )
    is_full = len(tasks) == lists.PAGE
    return lists.with_groups(tasks), [
        tasks[-1]["key"],
        tasks[-1]["id"],
    ] if is_full else None
