"""`Grace`: how a shutdown waits for tasks, while the node goes on answering.

A node that has announced its shutdown gets no messages for entities, except those that a new
owner redirects. So the node delays the announcement while no other node could take its work.
"""

from __future__ import annotations

import logging
from math import inf
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.node.by_need import HostedKind
    from clusterkit.node.service_assembly import Features
    from clusterkit.runtime.process.tasks.actor_tasks import Tasks
    from clusterkit.runtime.runtime import Runtime

logger = logging.getLogger("clusterkit.cluster")

POLL_INTERVAL: Final = 0.1
"""Seconds between two checks of the tasks and the other nodes."""


class Grace:
    """The grace period of a node's tasks, counted from the first call of `shutdown`.

    Args:
        runtime: The node's actors.
        features: Its entities, and the other members.
    """

    def __init__(self, runtime: Runtime, features: Features) -> None:
        self._runtime = runtime
        self._members, self._host = features.members, features.optional.entities
        self._began = inf

    def __repr__(self) -> str:
        return f"<Grace {'not begun' if self._began == inf else 'begun'}>"

    def waive(self) -> None:
        """Let the shutdown wait for no task."""
        self._began = -inf

    def begin(self) -> bool:
        """Start the grace period, only once; return whether there are tasks to wait for."""
        now = self._runtime.now()
        self._began = began = min(self._began, now)
        if self._host is not None:
            self._host.holds.limit(began)
            self._runtime.spawn(self._host.drain.release_attempts)  # it may be killed
        runs = [run for tasks in self._awaited() for run in tasks.in_grace(began)]
        graces = [run.spec.grace for run in runs] + [k.grace for k in self._slots()]
        if graces:
            left = began + max(graces) - now
            remedy = "a second signal ends the node at once"
            fields = {"n": len(graces), "seconds": f"{left:g}", "remedy": remedy}
            log(logger, logging.INFO, "waiting_for_tasks", **fields)
        return bool(graces)

    async def wait_while_alone(self) -> None:
        """Wait for the tasks of those actors whose work no other node could take over.

        This lasts for one grace period at most. Then the announcement keeps new work away, so
        that the tasks which have started meanwhile can end.
        """
        while not (  # noqa: ASYNC110
            all(map(self._has_successor, filter(self._is_early, self._awaited())))
            and all(self._has_other_host(kind.name) for kind in self._slots())
        ):
            await trio.sleep(POLL_INTERVAL)

    async def wait(self, timeout: float) -> float:
        """Wait for all tasks. Those that start afterwards get no grace.

        Args:
            timeout: Seconds for the other steps of the shutdown.

        Returns:
            The seconds waited, which do not count against `timeout`; 0 if the wait was only
            for handlers.
        """
        host, before, has_waited = self._host, self._runtime.now(), False
        while True:
            if host is not None:
                has_waited |= await host.drain.until_released(self._began, timeout)
            if not any(self._awaited()):
                break
            has_waited = True
            await trio.sleep(POLL_INTERVAL)
        if host is not None:
            host.holds.limit(-inf)
        return self._runtime.now() - before if has_waited else 0.0

    def overtime(self, until: float) -> float:
        """Return by how many seconds a time is beyond the node's longest grace period."""
        return max(0.0, until - self._began - self._runtime.registry.longest_grace)

    def _is_early(self, tasks: Tasks) -> bool:
        return bool(tasks.working(lambda run: self._began + run.spec.grace))

    def _awaited(self) -> Iterator[Tasks]:
        every = self._runtime.registry.tasks.values()
        return (tasks for tasks in every if tasks.runs and tasks.in_grace(self._began))

    def _slots(self) -> list[HostedKind]:
        return self._host.drain.slots_in_grace(self._began) if self._host else []

    def _has_successor(self, tasks: Tasks) -> bool:
        """Return whether another host takes an entity; for an actor, another member."""
        kind, is_entity, _ = tasks.process.name.partition("/")
        if not is_entity:
            return len(self._members.alive()) > 1
        return self._has_other_host(kind)

    def _has_other_host(self, kind: str) -> bool:
        hosts = self._runtime.router.placement.kinds.get(kind, ())
        return any(host.node.id != self._runtime.name for host in hosts)
