"""Lists the failed tasks of a saga, as `tasks --failed` does."""

from functools import partial

from clusterkit.inspection.tasks.listing import select
from clusterkit.inspection.tasks.queries import TaskFilter


async def failed(saga):
    which = TaskFilter(None, None, only_failed=True)
    work = partial(select, which, ("", "", 0), 9, str)
    return await saga.node.store.database().read_in_background(work)
