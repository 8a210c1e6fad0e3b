"""The operation `timeline`: the steps of one task with their times and values, for the dashboard."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.clock import SECOND
from clusterkit.errors import BadArguments
from clusterkit.inspection.tasks.listing import MAX_STEPS, timeline_of
from clusterkit.inspection.tasks.live import runs_of
from clusterkit.inspection.tasks.outcomes import ended_timeline
from clusterkit.inspection.tasks.queries import TaskFilter
from clusterkit.inspection.tasks.table_tasks import timeline_in_table
from clusterkit.inspection.tasks.values import add_values
from clusterkit.store.tasks.record_rows import Parent
from clusterkit.text.passwords import HIDDEN

if TYPE_CHECKING:
    from clusterkit.inspection.request import InspectionRequest
    from clusterkit.store.engine import Transaction


async def timeline(
    request: InspectionRequest,
    id: object = None,
    parent: object = None,
    last: object = MAX_STEPS,
) -> dict[str, Any] | None:
    """Return a task or its outcome with its `steps`; None if the store has neither.

    A parent knows no `id` of its child, so the fields of a `Parent` name that. `last` is
    the number of the last step whose result is wanted.
    """
    which, shown = TaskFilter(request.hosted_kind().name, request.key), None
    if type(last) is not int or last < 0:
        raise BadArguments("last must be the number of a step")
    match id, parent:
        case int(number), None if 0 < number < 1 << 63:
            which = which._replace(id=int(number))
        case None, [str(entity), int(task), str(step)]:
            shown = Parent(entity, task, step)
            # The stored key has the password that the step's name hides.
            which = which._replace(parent=shown.key.partition(HIDDEN)[0])
        case _:
            raise BadArguments("the id of a task or its parent is needed")
    past = request.store.database().sweep_clock.surely_past()
    table = request.store.database().task_table
    runs, show_error = runs_of(request, request.key), request.show_error

    def read(transaction: Transaction) -> dict[str, Any] | None:
        task = timeline_of(which, shown, runs, show_error, transaction)
        task = task or timeline_in_table(table, which, show_error, transaction)
        task = task or ended_timeline(past, which, shown, show_error, transaction)
        [(now,)] = transaction.execute("select {wall}")
        return task and task | {"now": now / SECOND}

    if found := await request.read_store(read):
        await add_values(request, found, found.pop("names", []), last)
    return found
