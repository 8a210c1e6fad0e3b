"""Reads the counters of all actors of a node, and chooses the actors and tasks of a report."""

from __future__ import annotations

from dataclasses import replace
from heapq import nlargest
from itertools import chain, islice, zip_longest
from typing import TYPE_CHECKING, Final

from clusterkit.cluster.reserved_names import OWN
from clusterkit.node.overview.snapshot import ActorRow, Crash, TaskRow
from clusterkit.runtime.faults import text_of
from clusterkit.runtime.process.waiting_messages import mailbox_length

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from clusterkit.node.node_statistics import EntityStatistics
    from clusterkit.runtime.registry import Registry
    from clusterkit.runtime.runtime import Runtime

MAX_KEY: Final = 100
"""Characters of a task's key that are shown."""


class ActorCounts:
    """The counters of all actors and kinds of entities at one moment.

    Attributes:
        processes: The application's actors, by name.
        kinds: The kinds of entities, by `kind/*`.
        handled: The number of messages that each actor and each kind has handled.
        queued: The messages in each mailbox that is not empty.
    """

    def __init__(self, runtime: Runtime, kinds: Iterable[EntityStatistics]) -> None:
        self._runtime = runtime
        self.processes = {p.name: p for p in runtime.registry if p.name not in OWN}
        self.kinds = {f"{kind.kind}/*": kind for kind in kinds}
        named = self.processes.items()
        self.handled = {name: kind.handled for name, kind in self.kinds.items()}
        self.handled |= {name: p.handled for name, p in named}
        self.queued = {n: length for n, p in named if (length := mailbox_length(p))}
        self.queued |= {
            n: kind.mailbox for n, kind in self.kinds.items() if kind.mailbox
        }

    def ranked(
        self,
        rates: Mapping[str, float],
        times: Mapping[str, float],
        shares: Mapping[str, float],
        ages: Mapping[str, list[float]],
        most: int,
    ) -> dict[str, ActorRow]:
        """Return up to `most` rows, the most notable first, and their supervisors.

        Rows are picked round-robin from several rankings, such as by rate, by mailbox length
        and by latest crash, so that many crashes do not hide the busiest actor.
        """
        crashes = self._runtime.crashes
        halted = (
            n for n, p in self.processes.items() if p.paused or p.state != "running"
        )
        turns = zip_longest(
            nlargest(most, rates, key=rates.__getitem__),
            nlargest(most, self.queued, key=self.queued.__getitem__),
            reversed(crashes.latest),
            nlargest(most, shares, key=shares.__getitem__),
            reversed(crashes.given_up),
            islice(halted, most),
        )
        rows: dict[str, ActorRow] = {}
        for name in chain(chain.from_iterable(turns), self.handled):
            if len(rows) >= most:
                break
            above = name
            while above and above not in rows and (row := self._row(above)):
                rows[above] = replace(
                    row,
                    rate=rates.get(above, 0.0),
                    handler_time=times.get(above),
                    crash=self._crash(above),
                    time_share=shares.get(above, 0.0),
                    handler_age=max(ages.get(above, ()), default=None),
                )
                above = row.supervisor
        return rows

    def _row(self, name: str) -> ActorRow | None:
        if kind := self.kinds.get(name):
            return ActorRow(
                name=name,
                type=kind.type,
                state="running",
                mailbox=kind.mailbox,
                handled=kind.handled,
                restarts=kind.crashed,
                entities=kind.active,
                busy_workers=kind.busy_workers,
                failed_workers=kind.failed_workers,
            )
        process = self.processes.get(name)
        actor = (
            process.statistics()
            if process
            else self._runtime.crashes.given_up.get(name)
        )
        if actor is None:
            return None
        return ActorRow(
            name=name,
            type=actor.type,
            state=actor.state if process else "given_up",
            supervisor=actor.supervisor,
            mailbox=self.queued.get(name, 0),
            handled=actor.handled,
            restarts=actor.restarts,
        )

    def _crash(self, name: str) -> Crash | None:
        past = self._runtime.crashes.latest.get(name)
        if past is None:
            return None
        return Crash(
            actor=past.actor,
            event=past.event,
            error=past.error,
            traceback=past.traceback,
            age=self._runtime.now() - past.time,
        )


def first_rows(ranked: Iterable[ActorRow], most: int) -> tuple[ActorRow, ...]:
    """Return `most` rows, and up to as many supervisors of them, by name.

    Only the `most // 4` latest crashes keep their tracebacks.
    """
    known = {row.name: row for row in ranked}
    rows = dict(islice(known.items(), most))
    for row in list(rows.values()):
        above = row.supervisor
        while above in known and above not in rows and len(rows) < 2 * most:
            rows[above] = known[above]
            above = known[above].supervisor
    crashes = [(row.crash, row) for row in rows.values() if row.crash]
    for crash, row in sorted(crashes, key=lambda pair: pair[0].age)[most // 4 :]:
        rows[row.name] = replace(row, crash=replace(crash, traceback=""))
    return tuple(rows[name] for name in sorted(rows))


def oldest_tasks(registry: Registry, most: int) -> tuple[TaskRow, ...]:
    """Return up to `most` tasks, the oldest first."""
    running = (
        (process.name, task)
        for process, tasks in registry.tasks.items()
        if tasks.runs
        for task in tasks.statistics()
    )
    return tuple(
        TaskRow(
            actor=actor,
            name=task.name,
            key=text_of(task.key, MAX_KEY),
            attempt=task.attempt,
            age=task.age,
        )
        for actor, task in nlargest(most, running, key=lambda pair: pair[1].age)
    )
