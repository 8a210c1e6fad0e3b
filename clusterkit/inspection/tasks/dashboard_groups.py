"""The operations on the groups of a kind's tasks, for the dashboard."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import BadArguments
from clusterkit.inspection.exclusion import wait_budget
from clusterkit.inspection.tasks import groups as lists
from clusterkit.inspection.tasks.groups import BATCH
from clusterkit.inspection.tasks.live import with_live
from clusterkit.inspection.tasks.queries import TaskFilter
from clusterkit.inspection.tasks.repair import (
    batch_in,
    repair_tasks,
    select_named,
)
from clusterkit.inspection.tasks.table_tasks import select_all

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
        sources = lists.lists_with(lists.list_of(group))
        pages = [await _page(request, source, after) for source in sources]
        after = end = min((last for _, last in pages if last), default=None)
        found = {(t["key"], t["id"]): t for tasks, _ in pages for t in tasks}
        rows = [found[at] for at in sorted(found) if not end or [*at] <= end]
        rows = [task for task in rows if task["group"] == group]
        if rows or after is None or request.runtime.now() > deadline:
            break
    if rows[BATCH:]:
        rows, after = rows[:BATCH], [rows[BATCH - 1]["key"], rows[BATCH - 1]["id"]]
    request.admit({task["key"] for task in rows})
    return {"rows": rows, "after": after}


async def repair_group(
    request: InspectionRequest, action: Any, group: object, tasks: object
) -> dict[str, Any]:
    """Run `repair_tasks` for those of the named tasks that are still in a group."""
    lists.check_action(action, group)
    named = batch_in(tasks, TaskFilter(request.hosted_kind().name, None))
    request.admit({str(one.key) for one in named})
    table = request.store.database().task_table
    found = await request.read_store(select_named, table, named, request.show_error)
    if lists.list_of(group) != lists.FAILING:  # which keeps a step during a new try
        found = await with_live(request, found)
    who, found = (request.runtime, request.requester), lists.with_groups(found)
    return await repair_tasks(*who, action, found, wait_budget(), group=group)


async def _page(
    request: InspectionRequest, source: str, after: object
) -> tuple[list[dict[str, Any]], list[Any] | None]:
    kind = request.hosted_kind().name
    match after or ("", 0):
        case [str(key), int(number)] if 0 <= number < 1 << 63:
            last = kind, key, number
        case _:
            raise BadArguments("after must be the key and the id of a task")
    which = TaskFilter(
        kind, None, None, source == lists.FAILING, source == lists.ACTIVE
    )
    database = request.store.database()
    past = database.sweep_clock.surely_past() if source == lists.ENDED else None
    read = partial(select_all, database.task_table, past=past)
    stored = await request.read_store(read, which, last, lists.PAGE, request.show_error)
    tasks = await with_live(request, stored)
    following = (
        [tasks[-1]["key"], tasks[-1]["id"]] if len(tasks) == lists.PAGE else None
    )
    return lists.with_groups(tasks), following
