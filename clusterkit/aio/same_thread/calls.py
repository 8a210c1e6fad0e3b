"""The calls that `SameThreadBridge` has under way, on the fast path and beside it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.bridge.requests import Call
from clusterkit.errors import ClusterError
from clusterkit.runtime.send.pending_calls import Pending

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Mapping, Sequence
    from contextvars import Context

    import trio

    from clusterkit.aio.same_thread.bridge import SameThreadBridge
    from clusterkit.bridge.copies import Copier
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.runtime.send.durable_call import DurableCall
    from clusterkit.runtime.send.envelope import Envelope


class AwaitedCall(Pending):
    """A call that has taken the fast path, and for which an asyncio task waits."""

    __slots__ = ("copier", "future", "runtime")

    copier: Copier | None
    future: asyncio.Future[None] | None
    runtime: Runtime

    def over(self) -> None:
        """Wake the task, since the call has ended."""
        if self.copier is not None and self.peer is self.runtime.here:
            try:  # now, before the actor's next message can change it
                self.value = self.copier.value(self.value)
            except ClusterError as error:
                self.error = error
        if self.future is not None:
            resolve(self.future)


class FirstTry(Pending):
    """The try of a durable call that has taken the fast path.

    Attributes:
        context: The caller's context variables.
        request: What continues the call after this try has failed; otherwise None.
    """

    __slots__ = ("args", "bridge", "call", "context", "future", "kwargs", "request")

    args: Sequence[Any]
    bridge: SameThreadBridge
    call: DurableCall
    context: Context
    future: asyncio.Future[None]
    kwargs: Mapping[str, Any]
    request: SlowCall | None

    def over(self) -> None:
        """End the call, or pass it on at once, so that repeats keep their order."""
        if self.error is None:
            self.peer.dependents -= 1
            self.call.close()
            resolve(self.future)
        else:
            self.context.run(self.bridge.continue_generally, self)


def resolve(future: asyncio.Future[None]) -> None:
    """Wake the task that awaits a future, unless it has been cancelled."""
    if not future.done():
        try:  # noqa: SIM105 - faster than `suppress`
            future.set_result(None)
        except RuntimeError:  # the loop is closed, and its tasks with it
            pass


class SlowCall(Call):
    """A call from the node's own thread that the fast path could not complete.

    Attributes:
        owner: The trio task that counts as the caller.
        sent: The attempt that failed on the fast path and its start time, or None.
    """

    __slots__ = ("owner", "sent")

    owner: trio.lowlevel.Task
    sent: tuple[Pending, float] | None

    def begin(self, nursery: trio.Nursery) -> None:
        """Send the call, or handle the failure of its first attempt."""
        self._nursery = nursery
        if self.sent is None:
            self._send_generally()
        else:
            first, self._began = self.sent
            self.continue_after(first)

    def _make_envelope(self) -> Envelope:
        envelope = super()._make_envelope()
        envelope.caller = self.owner
        if self.sent is not None and isinstance(first := self.sent[0], FirstTry):
            envelope.make_durable(first.call)
        return envelope

    def _make(self) -> Pending:
        pending = super()._make()
        pending.owner = self.owner
        return pending
