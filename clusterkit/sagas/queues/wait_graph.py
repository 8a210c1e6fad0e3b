"""`WaitGraph`: reads from the store which runs of sagas with `queue=True` wait for each other.

    a holder ──awaits──► a child ──► … ──► a child ──waits behind──► a holder

The queue of such a saga is called a *line*. The *holder* of a line is the youngest of its
runs that is no longer queued. The graph is built from stored records and open steps. So it
starts no entity, and needs neither the entities' classes nor their hosts.

The graph leaves out waits that will end by themselves. A wait does so if a cancel is under
way, or if a `run.timeout` will send a cancel. That timeout may be in any run of the chain,
or in a parent of the holder. There is one exception. A child that is queued behind its own
ancestor counts even inside a timeout, because that child could never begin.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from clusterkit.errors import DecodeError
from clusterkit.sagas.lifecycle import HURRY, RUNNING
from clusterkit.sagas.queues.wait_statements import read_open_steps, read_records
from clusterkit.sagas.task_record import parse_tail
from clusterkit.store.state.batch import BATCH
from clusterkit.store.tasks.record_rows import (
    PARKED,
    UNDOES,
    Parent,
    is_child,
    task_name,
)
from clusterkit.store.tasks.step_rows import OPEN, parse_id, parse_step

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.sagas.task_record import TaskRecord
    from clusterkit.store.database import Database
    from clusterkit.store.engine import Row
    from clusterkit.store.tasks.step_rows import Step


class RunId(NamedTuple):
    """The id of a record, and its entity. Sorting these ids puts the oldest run first."""

    record: int
    entity: str


class WaitEdge(NamedTuple):
    """An edge: the holder `origin` awaits the record `child`, which is queued behind `holder`."""

    holder: RunId
    child: int
    origin: RunId


class RunWaits(NamedTuple):
    """What a record says about its waits; see `TaskRecord`."""

    id: RunId
    task: str
    asked: int
    is_running: bool
    is_undoing: bool
    parent: Parent | None
    is_in_line: bool = False

    @classmethod
    def of(cls, id_: RunId, record: TaskRecord) -> RunWaits:
        """Build the value from the record of a holder that is in memory."""
        task, is_running = record.spec.name, record.is_running
        is_undoing = is_running and record.is_undoing
        return cls(id_, task, record.asked, is_running, is_undoing, record.parent)


class _Path(NamedTuple):
    """A chain of waits from the holder `origin` to `run`.

    `has_timeout` says that a deadline will cancel `run`.
    """

    origin: RunId
    run: RunWaits
    has_timeout: bool = False


class _Await(NamedTuple):
    """A chain of waits from the holder `origin` to a child, given by its entity and task key.

    `sent` is the level of the cancel that was sent to the child, or 0.
    """

    origin: RunId
    child: tuple[str, str]
    has_timeout: bool
    sent: int


class WaitGraph:
    """One search. It reads entities one after the other, so it sees no consistent snapshot.

    Attributes:
        rows: How many rows the search has read, plus one for each run whose steps it has read.
    """

    def __init__(self, database: Database) -> None:
        self.rows = 0
        self._read = database.read_in_background
        self._children: dict[tuple[str, str], RunWaits] = {}  # by entity and task key
        self._holders: dict[tuple[str, str], RunWaits] = {}  # by entity and task
        self._timed_children: dict[RunId, set[str]] = {}  # see `_read_timed`

    async def search(self, holders: Iterable[RunWaits]) -> set[WaitEdge]:
        """Return the waits of some holders, and of all holders that they wait for."""
        paths = [await self._path_from(holder) for holder in holders]
        reached = {path.origin for path in paths}
        waits: set[WaitEdge] = set()
        while paths:
            awaits, paths = await self._read_awaits(paths[:BATCH]), paths[BATCH:]
            await self._read_children(awaits)
            for origin, key, has_timeout, sent in awaits:
                child = self._children.get(key)
                if child is None or (child.is_running and child.asked < sent):
                    continue
                if not child.is_in_line:
                    paths.append(_Path(origin, child, has_timeout))
                elif holder := self._holders.get((child.id.entity, child.task)):
                    if holder.id == origin or not has_timeout:
                        waits.add(WaitEdge(holder.id, child.id.record, origin))
                    if holder.id not in reached:
                        reached.add(holder.id)
                        paths.append(await self._path_from(holder))
        return waits

    async def _path_from(self, run: RunWaits) -> _Path:
        """Return the path from a run, recording whether a parent's deadline will cancel the run."""
        # If the run was already asked to end, do not count on a further cancel from a deadline.
        if run.parent is None or run.asked:
            return _Path(run.id, run)
        parent = RunId(run.parent.task, run.parent.entity)
        if parent not in self._timed_children:
            self._timed_children[parent] = await self._read_timed(parent)
        return _Path(run.id, run, run.parent.key in self._timed_children[parent])

    async def _read_timed(self, parent: RunId) -> set[str]:
        """Return the task keys of a run's children that a deadline will cancel."""
        rows = await self._read(partial(read_records, [(parent.entity, [])]))
        self.rows += len(rows)
        runs = (_run_of(*row) for row in rows)
        paths = [await self._path_from(run) for run in runs if run.id == parent]
        awaits = await self._read_awaits(paths) if paths else []
        return {one.child[1] for one in awaits if one.has_timeout}

    async def _read_awaits(self, paths: list[_Path]) -> list[_Await]:
        rows = await self._read(partial(read_open_steps, [p.run.id for p in paths]))
        self.rows += len(paths) + len(rows)
        steps = []
        for n, row_id, data in rows:
            with suppress(DecodeError):  # a damaged step must not hide other cycles
                steps.append(
                    (paths[n - 1], parse_id(row_id)[1], parse_step(bytes(data)))
                )
        timed = {p for p, _, s in steps if s.verb == "sleep" and s.status == OPEN}
        awaits = (_await_of(p, name, s, has_timer=p in timed) for p, name, s in steps)
        return [*filter(None, awaits)]

    async def _read_children(self, awaits: list[_Await]) -> None:
        unread = defaultdict(list)
        for entity, key in (one.child for one in awaits):
            if (entity, key) not in self._children:
                unread[entity].append(key)
        wanted = [*unread.items()]
        for start in range(0, len(wanted), BATCH):
            rows = await self._read(
                partial(read_records, wanted[start : start + BATCH])
            )
            self.rows += len(rows)
            for entity, row in rows:
                run, (_, name, key, *_) = _run_of(entity, row), row
                if is_child(name):
                    self._children[entity, key] = run
                if not run.is_in_line and (is_child(name) or not key):
                    youngest = self._holders.get((entity, run.task), run)
                    self._holders[entity, run.task] = max(run, youngest)


def _run_of(entity: str, row: Row) -> RunWaits:
    id_, name, key, state, tail, is_in_line, has_end = row
    asked = parse_tail(bytes(tail or b"")).asked
    is_running = state in (RUNNING, PARKED)
    is_undoing = is_running and UNDOES in name and bool(asked or has_end)
    run, task = RunId(id_, entity), task_name(name)
    parent = Parent.parse(key) if is_child(name) else None
    return RunWaits(run, task, asked, is_running, is_undoing, parent, bool(is_in_line))


def _await_of(path: _Path, name: str, step: Step, *, has_timer: bool) -> _Await | None:
    """Return the wait for an open step's child; None if the run can end without that child."""
    run, notes = path.run, step.notes
    if not notes.child:
        return None
    passed_on = HURRY * run.is_undoing if run.is_running else run.asked
    sent = max(notes.asked or 0, passed_on)
    is_open = run.is_running and step.status == OPEN
    if not (is_open or run.is_undoing or (sent and notes.compensates)):
        return None
    child = notes.child[0], Parent(run.id.entity, run.id.record, name).key
    if notes.final:  # Neither a deadline nor a cancel reaches a final child.
        return _Await(path.origin, child, has_timeout=False, sent=0)
    # In a row without `has_timeout`, any open sleep may be the timer of a `run.timeout`
    # around the child.
    is_in_block = has_timer if notes.has_timeout is None else notes.has_timeout
    return _Await(path.origin, child, path.has_timeout or is_in_block, sent)
