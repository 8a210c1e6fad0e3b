"""`LineCount`: counts the runs that are queued for tasks with `queue=True`, for a metric."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.errors import StoreError
from clusterkit.store.search.index_build import build_or_warn
from clusterkit.store.tasks.indexes import IS_IN_LINE, LINE_INDEX
from clusterkit.store.tasks.record_rows import RUN

if TYPE_CHECKING:
    from clusterkit.entities.host import EntityHost
    from clusterkit.entities.kind import HostedKind
    from clusterkit.store.engine import Transaction

MOST: Final = 100_000
"""Counting stops at this many runs for each task, because every host repeats the count for
as long as the backlog lasts."""

_COUNT: Final = f"""select count(*) from (select 1 from ck_task
where kind = :kind and name = :name and {IS_IN_LINE} limit :most) runs"""  # noqa: S608


class LineCount:
    """Counts the queued runs of one kind of entity, across all hosts.

    Attributes:
        by_task: The last count of each task with `queue=True`; empty without `LINE_INDEX`.
    """

    def __init__(self, host: EntityHost, kind: HostedKind) -> None:
        self._host, self._kind = host, kind.name
        specs = kind.cls._clusterkit_tasks.values()  # noqa: SLF001
        self._tasks = [spec.name for spec in specs if spec.has_queue]
        self.by_task = dict.fromkeys(self._tasks, 0)
        self._is_counting = self._has_tried_index = False

    def refresh(self, *, has_records: bool) -> None:
        """Begin a count, unless the kind has no records and the last count has found no run."""
        may_differ = has_records or any(self.by_task.values())
        if self._tasks and may_differ and not self._is_counting:
            self._is_counting = True
            self._host.runtime.spawn(self._count)

    async def _count(self) -> None:
        database = self._host.store.database()
        if not self._has_tried_index:
            self._has_tried_index = True
            await build_or_warn(LINE_INDEX, database, "metrics lack tasks_in_line")
        with suppress(StoreError):  # the sweep reports an outage
            self.by_task = await database.read_in_background(self._read)
        self._is_counting = False

    def _read(self, transaction: Transaction) -> dict[str, int]:
        # Without the index, a count would read all tasks.
        if not LINE_INDEX.is_valid(transaction):
            return {}
        count = partial(
            transaction.execute_by_index, _COUNT, kind=self._kind, most=MOST
        )
        return {task: count(name=task + RUN)[0][0] for task in self._tasks}
