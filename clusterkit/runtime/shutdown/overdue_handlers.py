"""Finds the handlers that hang during a shutdown.

Actors stop one after another, so a handler that hangs would use up the time of the later
actors. A handler or `init` is *overdue* if it runs from `watches_at` until `finished_by`,
the second half of the time for finishing. It may go on, but no other actor waits for it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.registry import Registry
    from clusterkit.runtime.runtime import Runtime


class OverdueHandlers:
    """The overdue work of a node."""

    def __init__(self, runtime: Runtime, registry: Registry) -> None:
        self._runtime, self._registry = runtime, registry
        self._watched: dict[Process, list[object]] = {}  # what was at work
        self._trees: dict[str, list[Process]] = {}  # those actors, also by supervisor

    def watch(self) -> None:
        """Note what is at work now."""
        self._watched = {p: w for p in self._registry.active() if (w := _at_work(p))}
        for process in self._watched:
            above: Process | None = process
            while above is not None:
                self._trees.setdefault(above.name, []).append(process)
                above = self._registry.get(above.supervisor)

    def is_decided_before(self, time: float) -> bool:
        """Return whether `finished_by`, when work becomes overdue, is between now and a time."""
        return self._runtime.now() < self._runtime.shutdown.times.finished_by < time

    def has(self, process: Process) -> bool:
        """Return whether only overdue handlers are at work in an actor."""
        runtime, old = self._runtime, self._watched.get(process)
        if old is None or runtime.now() < runtime.shutdown.times.finished_by:
            return False
        at_work = set(map(id, _at_work(process)))
        return bool(at_work) and at_work <= set(map(id, old))

    def holds_up(self, process: Process) -> bool:
        """Return whether an overdue handler keeps an actor, or a child of it, from stopping.

        This cancels the overdue handlers that keep a `terminate` from running in time.
        """
        is_held_up = False
        for other in filter(self.has, self._trees.get(process.name, ())):
            if other.current is None and not other.is_in_init:  # they are concurrent
                other.abort_drain()
            else:
                is_held_up = True
        if is_held_up:
            process.limit_children(self._runtime.shutdown.times.due_at)
        return is_held_up


def _at_work(process: Process) -> list[object]:
    """Return the messages whose handlers run, or the instance whose `init` does."""
    return [process.server] if process.is_in_init else [*process.at_work()]
