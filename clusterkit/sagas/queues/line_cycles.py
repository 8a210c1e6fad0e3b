"""`LineCycles`: finds deadlocks between the queues of sagas with `queue=True`.

Such a queue is called a *line*. Its *holder* is the run that it has allowed to begin.
Holders deadlock if each awaits a child that is queued behind the next holder. Only a cancel
ends that, or a child that skips its queue; `deadlocks` decides whether it may.

A cycle can form when a child joins a line, or when a line gets a new holder. The host of
that line then searches the `wait_graph`. If that search is lost, it is repeated when the
entity is loaded, or when the alarm of a waiting child fires.

A cycle counts only if a second search finds the same waits. It is reported to the line with
the oldest holder, so all hosts that see the cycle choose the same line. If the search from a
held run finds no cycle, that is reported too, and ends the hold.

A race of a child against a `sleep`, an `until` or another child does not count as a timeout,
because a host cannot tell whether the other branch will cancel the child, or is only a heartbeat.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.actors.turn import WAKE
from clusterkit.errors import ClusterError
from clusterkit.names import OWNER
from clusterkit.runtime.faults import describe
from clusterkit.sagas.queues.deadlocks import held_steps
from clusterkit.sagas.queues.wait_graph import RunId, RunWaits, WaitGraph

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.actors.tasks.methods import TaskSpec
    from clusterkit.durable.host import DurableHost
    from clusterkit.sagas.durable_tasks import DurableTasks
    from clusterkit.sagas.queues.wait_graph import WaitEdge
    from clusterkit.sagas.task_record import TaskRecord

TIMEOUT: Final = 5.0
"""Seconds within which an entity must accept the report of a cycle.
After that time, the cycle may be gone."""

RETRY: Final = 5.0
"""Seconds until a search is repeated, after a failure of a read or of a report."""

PAUSE_PER_ROW: Final = 0.001
"""Seconds to pause after a search, for each row that the search has read. This keeps
searches to a small share of a host's time, however large the graph is."""


class LineCycles:
    """Searches for deadlocks from the queues of one kind on a host, several queues at a time."""

    def __init__(self, durables: DurableHost, report: Callable[..., None]) -> None:
        self._durables, self._runtime = durables, durables.host.runtime
        self._report = report
        self._changed: dict[RunId, tuple[DurableTasks, TaskRecord]] = {}  # by holder
        self._is_searching = self._has_failed = False

    def note_change(self, tasks: DurableTasks, spec: TaskSpec) -> None:
        """Schedule a search from a queue whose change has committed, if it may be in a deadlock."""
        holder = tasks.records.holder(spec)
        if holder is None or not any(map(holder.open_child, holder.open_steps)):
            return
        if tasks.records.has_waiting_child(spec) or held_steps(holder):
            self._changed[RunId(holder.id, tasks.activation.name)] = tasks, holder
            if not self._is_searching:
                self._is_searching = True
                self._runtime.spawn(self._search_changed)

    async def _search_changed(self) -> None:
        while lines := self._changed:
            self._changed, self._has_failed = {}, False
            holders = [RunWaits.of(id_, record) for id_, (_, record) in lines.items()]
            held = [id_ for id_, (_, record) in lines.items() if held_steps(record)]
            try:
                await self._end_cycles(holders, held)
            except ClusterError as error:
                self._note_failure(error)
            if self._has_failed:
                await trio.sleep(RETRY)
                for tasks, record in lines.values():
                    if not tasks.is_closing:
                        self.note_change(tasks, record.spec)
        self._is_searching = False

    async def _end_cycles(self, holders: list[RunWaits], held: list[RunId]) -> None:
        database = self._durables.tables.database
        waits = await (graph := WaitGraph(database)).search(holders)
        if any(_children_to_let_pass(waits)):
            waits &= await WaitGraph(database).search(holders)
        cycles: dict[RunId, list[int]] = {holder: [] for holder in held}
        cycles.update(_children_to_let_pass(waits))
        async with trio.open_nursery() as nursery:
            for holder, children in cycles.items():
                # A child may always skip its own ancestor.
                own = [one for one in children if (holder, one, holder) in waits]
                action = "pass" if own else "cycle"
                nursery.start_soon(self._send, action, holder, own or children)
        await trio.sleep(graph.rows * PAUSE_PER_ROW)

    async def _send(self, action: str, holder: RunId, children: list[int]) -> None:
        args, call = (action, holder.record, children), self._runtime.call
        try:
            await call(OWNER, holder.entity, WAKE, args, {}, TIMEOUT)
        except ClusterError as error:
            self._note_failure(error, entity=holder.entity)

    def _note_failure(self, error: ClusterError, **fields: str) -> None:
        self._has_failed = True
        self._report("line_not_checked", error=describe(error), **fields)


def _children_to_let_pass(waits: set[WaitEdge]) -> Iterator[tuple[RunId, list[int]]]:
    """Yield each holder that is the oldest in a cycle, with the children that wait behind it."""
    behind: dict[RunId, list[WaitEdge]] = defaultdict(list)
    awaited: dict[RunId, set[RunId]] = defaultdict(set)
    for wait in sorted(waits):
        behind[wait.holder].append(wait)
        awaited[wait.origin].add(wait.holder)
    for holder, line in behind.items():
        unreached = {wait.origin for wait in line} - {holder}
        seen, level = {holder}, {holder}
        while unreached and level:
            level = {h for one in level for h in awaited[one] if h > holder} - seen
            seen |= level
            unreached -= level
        if children := [wait.child for wait in line if wait.origin in seen]:
            yield holder, children
