"""The calls of this node that wait for an answer, and their timeouts.

A call ends exactly once. What removes it from `pending` first decides how: the answer,
the timeout, the loss of the peer, or the cancellation of the caller. An answer that
comes later finds no call; it is counted and dropped.

Deadlines are kept in one dict per timeout, in order of insertion. The first entry of a
dict is always its earliest, so no heap is needed, and an answered call leaves nothing
behind except, for a while, an empty dict.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.errors import CallTimeout, ClusterError
from clusterkit.net.parking import park, unpark

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import TypeAlias

    from clusterkit.actors.local_peer import Origin

    MakePending: TypeAlias = (
        "Callable[[int, Origin, str, str, float, dict[int, float] | None], Pending]"
    )


MAX_QUEUES: Final = 64
"""Dicts of deadlines, one per timeout; above this, the empty ones are removed."""


class Pending:
    """One call that waits for its answer.

    Attributes:
        id: Its number.
        peer: The link that it was sent over, or `here`.
        ticket: Its place in the link's outbox.
        actor: The name of the actor.
        event: The event.
        timeout: Seconds until it times out.
        queue: The dict that has its deadline; None without a timeout.
        task: The task that waits for the answer.
        value: The answer, once there is one.
        error: The error that ended the call instead.
    """

    __slots__ = (
        "actor",
        "error",
        "event",
        "id",
        "peer",
        "queue",
        "task",
        "ticket",
        "timeout",
        "value",
    )

    def __init__(
        self,
        id: int,
        peer: Origin,
        actor: str,
        event: str,
        timeout: float,
        queue: dict[int, float] | None,
    ) -> None:
        self.id = id
        self.peer = peer
        self.actor = actor
        self.event = event
        self.timeout = timeout
        self.queue = queue
        self.ticket = 0
        self.task: trio.lowlevel.Task | None = None
        self.value: Any = None
        self.error: BaseException | None = None

    def __repr__(self) -> str:
        return f"<Pending {self.id} {self.actor}@{self.peer.name} {self.event}>"

    def where(self) -> dict[str, Any]:
        """Return the keyword arguments for a `CallError` about this call."""
        to = f"{self.actor}@{self.peer.name}" if self.actor else ""
        if "/" in self.actor:  # an entity: the node would look like a part of its key
            to = self.actor
        return {"call_id": self.id, "to": to, "event": self.event}

    def over(self) -> None:
        """Handle the end of a call that no task waits for; a hook for subclasses."""


class Calls:
    """All calls of a node, or of a tool, that wait for an answer.

    Args:
        last_id: The number before that of the first call.
        abandon: Called with each call that has timed out or was cancelled.
        late: Called with the peer whose answer came after the call had ended.

    Attributes:
        pending: The calls, by number.
        last_id: The number of the newest call; increase it before `open`.
    """

    def __init__(
        self,
        last_id: int,
        abandon: Callable[[Pending], None],
        late: Callable[[Origin], None] = lambda _: None,
    ) -> None:
        self.pending: dict[int, Pending] = {}
        self._late = late
        self.last_id = last_id
        self._abandon = abandon
        self._queues: dict[float, dict[int, float]] = {}
        self._reaper = trio.CancelScope()
        self._reaps_at = -inf

    def open(
        self,
        id: int,
        peer: Origin,
        actor: str,
        event: str,
        timeout: float,
        now: float,
        make: MakePending = Pending,
    ) -> Pending:
        """Add call number `id`, as `make` returns it, and start its timeout."""
        queue = None
        if timeout != inf:
            queue = self._queues.get(timeout)
            if queue is None:
                queue = self._new_queue(timeout)
            queue[id] = deadline = now + timeout
            if deadline < self._reaps_at:
                self._reaps_at = self._reaper.deadline = deadline
        pending = make(id, peer, actor, event, timeout, queue)
        self.pending[id] = pending
        return pending

    def _new_queue(self, timeout: float) -> dict[int, float]:
        # Empty dicts are kept for the next call with the same timeout. But a program
        # may compute its timeouts, and never use one again.
        if len(self._queues) >= MAX_QUEUES:
            self._tidy()
        queue = self._queues[timeout] = {}
        return queue

    def _tidy(self) -> None:
        self._queues = {t: queue for t, queue in self._queues.items() if queue}

    async def wait(self, pending: Pending) -> Any:
        """Wait until a call has ended; return its value.

        Raises:
            CallError: The call failed.
            NodeDown: The node of the actor went down.
        """
        if pending.id in self.pending:  # otherwise it has ended already
            pending.task = trio.lowlevel.current_task()
            try:
                await park(pending.task, pending)
            except BaseException:
                self.give_up(pending)
                raise
        if pending.error is not None:
            raise pending.error
        return pending.value

    def give_up(self, pending: Pending) -> None:
        """Remove a call whose caller no longer waits, unless it has ended."""
        if self.take(pending.id) is not None:
            self._abandon(pending)

    def take(self, id: int) -> Pending | None:
        """Remove a call and its deadline; return None if it has ended."""
        pending = self.pending.pop(id, None)
        if pending is not None and pending.queue is not None:
            del pending.queue[id]
        return pending

    def resolve(self, id: int, peer: Origin, value: Any) -> None:
        """End a call with its value, if it was sent to `peer`."""
        pending = self.pending.get(id)
        if pending is None or pending.peer is not peer:
            self._late(peer)
            return
        # `take` and `_wake`, inlined: this runs for every answer.
        del self.pending[id]
        if pending.queue is not None:
            del pending.queue[id]
        pending.value = value
        if pending.task is not None:
            unpark(pending.task, pending)
        else:
            pending.over()

    def fail(self, id: int, peer: Origin, error: BaseException) -> None:
        """End a call with an error, if it was sent to `peer`."""
        pending = self.pending.get(id)
        if pending is None or pending.peer is not peer:
            self._late(peer)
            return
        self.take(id)
        pending.error = error
        self._wake(pending)

    def fail_all(
        self,
        peer: Origin,
        error: Callable[[], ClusterError],
        which: Callable[[Pending], bool] | None = None,
    ) -> None:
        """End the calls to one peer, or those of them that `which` selects."""
        for pending in list(self.pending.values()):
            if pending.peer is peer and (which is None or which(pending)):
                self.fail(pending.id, peer, error())

    async def reap(self) -> None:
        """Time out the calls that are due, until cancelled."""
        while True:
            self._tidy()
            fronts = [next(iter(queue.values())) for queue in self._queues.values()]
            self._reaps_at = min(fronts, default=inf)
            with trio.CancelScope(deadline=self._reaps_at) as self._reaper:
                await trio.sleep_forever()
            # If a handler has blocked the event loop, answers may have arrived that are
            # only read in this pass of the loop.
            await trio.lowlevel.checkpoint()
            self._reap(trio.current_time())

    def _reap(self, now: float) -> None:
        for queue in list(self._queues.values()):
            while queue:
                call_id, deadline = next(iter(queue.items()))
                if deadline > now:
                    break
                self._time_out(self.pending[call_id])

    def _time_out(self, pending: Pending) -> None:
        self.take(pending.id)
        pending.error = CallTimeout(
            f"no answer within {pending.timeout:g} s", **pending.where()
        )
        self._abandon(pending)
        self._wake(pending)

    def _wake(self, pending: Pending) -> None:
        if pending.task is not None:
            unpark(pending.task, pending)
        else:
            pending.over()
