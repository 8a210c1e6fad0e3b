"""`QueueHandle`: gets slots for one queue of a table, and reports what its tasks do.

A *slot* is a permit to run tasks. It comes from the queue's `Limit`, which caps the concurrency
and the rate across all hosts. A host asks for a slot by writing a request to the store.
"""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from itertools import count
from typing import TYPE_CHECKING, Any, Final, Literal

import trio

from clusterkit.inspection.tasks.table_tasks import TASK_NAME
from clusterkit.sagas.limits.step_slot import numbers_of
from clusterkit.sagas.steps.telemetry import STUCK_TRIES
from clusterkit.store.limits.rows import Waiter
from clusterkit.store.task_table import NO_TASK, WORKERS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from clusterkit.actors.limits import Limit
    from clusterkit.durable.host import DurableHost
    from clusterkit.sagas.limits.slot import Slot

ASK_AGAIN: Final = 1.0
"""Seconds after which a host repeats its request for a slot. That is needed because another
host removes the request if it wants to offer a slot and cannot reach the requesting host."""

BEHIND: Final = 60.0
"""A queue has fallen behind if a due task has waited for this many seconds. Its due tasks
then count in the metric `tasks_queued`. A busy queue that keeps up has due tasks, too."""

HEAD_START: Final = 0.05
"""Seconds for which an early slot is used before the host asks the store for it."""


class QueueSlot:
    """A slot of a queue's limit. Any thread may use it.

    Attributes:
        id: A number that no other slot of this host has.
        is_early: Whether tasks may begin before the store has answered; see `QueueHandle.slot`.
        is_used: Whether a task has begun in the slot. An unused slot does not count against
            the limit's rate.
        asked: The request for the slot, once the host has made it.
    """

    def __init__(self, id: int, queue: QueueHandle, *, is_early: bool) -> None:
        self.id, self.is_early, self.is_used = id, is_early, False
        self.asked: Slot | None = None
        self._queue, self._token = queue, trio.lowlevel.current_trio_token()

    @property
    def is_awaited(self) -> bool:
        """Whether its tasks must still wait for the store's answer."""
        return not self.is_early and (self.asked is None or self.asked.is_pending)

    @property
    def may_start(self) -> bool:
        """Whether a task may begin in this slot now.

        A limit's rate counts slots, not tasks. So if the limit has a rate, each slot serves only
        one task.
        """
        if (asked := self.asked) is None or asked.state == "asking":
            return self.is_early and self._queue.works
        is_spent = self.is_used and asked.request.numbers.rate
        return asked.is_valid and self._queue.works and not is_spent

    def use(self) -> None:
        """Note that a task has begun."""
        if not self.is_used:
            self.is_used = True
            with suppress(trio.RunFinishedError):  # the event loop has already ended
                self._token.run_sync_soon(self.report_use)

    def report_use(self) -> None:
        """Tell the broker if a task has begun. Only the event loop may call this."""
        if self.is_used and self.asked:
            self.asked.start()


class QueueHandle:
    """One queue on one host."""

    def __init__(self, durables: DurableHost, limit: Limit) -> None:
        self._durables, self._host = durables, durables.host
        self._limit, self._kind = limit, limit.name
        self._recovery = durables.task_recoveries[limit.name]
        self._slots: set[QueueSlot] = set()
        self._has_held = False
        # Hosts with the same name must not replace each other's requests.
        self._numbers = count(self._host.store.database().rng.getrandbits(48))

    @property
    def works(self) -> bool:
        """Whether this host may start the queue's tasks.

        The host must have finished starting, be online, and not be draining. It also must not be
        a *standby*. A host is a standby if the database shows that other hosts already run the
        queue, but it cannot reach them over the network.
        """
        host, runtime = self._host, self._host.runtime
        hosts = runtime.router.placement.kinds.get(self._kind, ())
        return (
            any(one.node.id == runtime.name for one in hosts)
            and host.discovery.complete.is_set()
            and self._kind not in host.kind_waits.kinds
            and not host.holds.is_draining
        )

    @property
    def holds_slots(self) -> bool:
        """Whether a task may be running: this host has a slot, even if its lease has expired."""
        return any(not slot.is_awaited for slot in self._slots)

    @property
    def _expects_grant(self) -> bool:
        """Whether the store would grant a slot, apart from `per_host` and a pause.

        The host's first request prepares the store's tables, so one must have succeeded. And while
        a request is unanswered, the host may be unable to write its heartbeat, too.
        """
        is_shared = self._limit.concurrency or self._limit.rate
        return self._has_held and not (is_shared or self._durables.limits.is_sending)

    @asynccontextmanager
    async def slot(
        self, is_wanted: Callable[[], bool], *, is_urgent: bool
    ) -> AsyncIterator[QueueSlot]:
        """Wait for a slot, and hold it during the `async with` block.

        If the host shuts down or leaves the cluster, it waits for the block to end. Each queue is
        registered as an entity class, and the `grace` of that class's saga limits this wait.

        The block is also entered without a valid slot, if `is_wanted()` or `works` turns false
        during the wait. So check `may_start` before each task, including the first.

        The request takes longer than all else before a lone task. If the limit has neither a
        concurrency nor a rate, its answer does not depend on other hosts. With `is_urgent`, the
        slot is then *early*: the block begins at once, and the request follows only if the block
        outlasts `HEAD_START`. So the caller must itself observe `per_host` and a pause.
        """
        broker, changed = self._durables.limits, trio.lowlevel.ParkingLot()
        is_early = is_urgent and self._expects_grant
        given = QueueSlot(next(self._numbers), self, is_early=is_early)
        waiter = Waiter(self._kind, WORKERS, NO_TASK, f"shift {given.id:x}", self._kind)

        def on_change() -> None:
            changed.unpark_all()
            given.report_use()  # an early slot is used before it is granted
            if given.asked and given.asked.state == "lost":
                self._recovery.report("slot_lost", limit=self._kind)

        def ask() -> None:
            if given in self._slots:
                # All hosts must ask with the same priority, or a higher one gets every slot.
                numbers = numbers_of(self._limit)
                given.asked = broker.ask(waiter, "", numbers, 0, on_change, priority=1)

        self._slots.add(given)
        # A draining host also waits for a request that is still pending. If the host left that
        # request in the store, the request would block a slot until its lease expires.
        self._host.drain.table_slots[given] = self._kind
        try:
            if is_early:
                self._host.runtime.timers.call_after(HEAD_START, ask)
            else:
                ask()
            while given.is_awaited and is_wanted() and self.works:
                with trio.move_on_at(self._host.poll.next_time(ASK_AGAIN)) as wait:
                    await changed.park()
                if wait.cancelled_caught:
                    broker.offer(waiter)
            self._has_held |= given.may_start
            yield given
        finally:
            self._slots.remove(given)
            del self._host.drain.table_slots[given]
            if given.asked:
                given.asked.close(is_used=given.is_used)

    def report(
        self,
        outcome: Literal["done", "failed", "retried"],
        key: str,
        path: str,
        tries: int,
        error: str | None,
    ) -> None:
        """Count the outcome of a task in the metrics, and log its error if it has one.

        The metrics and log events have the same names as those of a saga with one step.
        """
        counts = self._recovery.step_counts
        if outcome == "retried":
            counts["step_retries_total", TASK_NAME] += 1
            counts["step_stuck_retries_total", TASK_NAME] += tries >= STUCK_TRIES
        else:
            cls = self._host.kinds[self._kind].cls
            self._host.runtime.registry.task_ends[cls.__name__, TASK_NAME, outcome] += 1
            counts["step_ends_total", TASK_NAME, "rejected" if error else "done"] += 1
        if error:
            fields: dict[str, Any] = {"entity": f"{self._kind}/{key}", "step": path}
            event = "step_retried" if outcome == "retried" else "task_failed"
            self._recovery.report(event, path, **fields, tries=tries, error=error)

    def set_gauges(self, limit: dict[str, Any] | None, held: int) -> None:
        """Update the queue's gauges, and log a warning if the queue has fallen behind.

        Args:
            limit: The figures of the queue's limit; None if no task is due.
            held: How many tasks are delayed because their hosts keep dying.
        """
        queued = 0
        if limit and limit["oldest"] > BEHIND and not limit["paused"]:
            queued = limit["waiting"]
            remedy = "add hosts, or raise the queue's per_host, concurrency or rate"
            self._recovery.report(
                "tasks_queued", kind=self._kind, queued=queued, remedy=remedy
            )
        self._durables.table_gauges[self._kind] = queued, held
