"""The caller's end of a stream: opens it, here or on another node, and closes it.

For the rest of the node an open stream is a call without an answer: it has a call's
number, and ends in the same ways. See `calls`.
"""

from __future__ import annotations

from contextvars import copy_context
from math import inf
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.actors.metadata import Metadata, checked
from clusterkit.errors import CallingSelf, StreamClosed
from clusterkit.names import OWNER, check_timeout
from clusterkit.runtime.send.entity_router import LOCATE
from clusterkit.runtime.send.observed_outbound import ObservedOutbound, is_observed
from clusterkit.runtime.send.pending_calls import Pending
from clusterkit.runtime.streams.end import StreamEnd
from clusterkit.runtime.streams.server import ServerEnd
from clusterkit.runtime.streams.transport import LocalTransport, RemoteTransport
from clusterkit.wire import messages as m
from clusterkit.wire.stream_values import encode_open
from clusterkit.wire.streams import OPENER

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from clusterkit.errors import StreamError
    from clusterkit.net.link import Link
    from clusterkit.runtime.local_peer import Origin
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime


class PendingStream(Pending):
    """An open stream, in its place among the calls that wait for an answer."""

    __slots__ = ("end",)

    end: ClientEnd

    def over(self) -> None:
        """End the stream, since its handler has answered or it has failed."""
        self.end.answered(self)


class ClientEnd(StreamEnd):
    """The caller's end of a stream to an actor.

    Args:
        runtime: The node's.
        target: The names of the actor's node and of the actor.
        event: The event of the handler.
        args: Its arguments.
        kwargs: Its keyword arguments.
        idle_timeout: Seconds that either end may wait while nothing moves; None for
            `stream_timeout` of the config.
    """

    __slots__ = (
        "_asked",
        "_leave_hooks",
        "_metadata",
        "_runtime",
        "_target",
        "_value",
        "pending",
    )

    def __init__(
        self,
        runtime: Runtime,
        target: tuple[str, str],
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        idle_timeout: float | None,
    ) -> None:
        if idle_timeout is None:
            idle_timeout = runtime.config.stream_timeout
        check_timeout(idle_timeout)
        super().__init__(runtime.thread, runtime.config.stream_bytes, idle_timeout)
        self._runtime = runtime
        self._target = target
        self._asked = (event, list(args), dict(kwargs) or None)
        self._value: Any = None
        self._metadata: dict[str, str] = {}
        self._leave_hooks: Callable[[BaseException | None], None] | None = None
        self.pending: PendingStream | None = None
        self.over = True  # until `open`
        self.failure = RuntimeError(
            "a stream is open only within its `async with` block"
        )

    async def open(self) -> None:
        """Ask the actor to start the handler; return when the request is queued."""
        runtime, (node, actor) = self._runtime, self._target
        await trio.lowlevel.checkpoint_if_cancelled()
        runtime.thread.require()
        if self.pending is not None:
            raise RuntimeError(
                "a stream can be opened only once; create another with ref.stream"
            )
        if node == OWNER:  # a call finds the entity, since a stream cannot be repeated
            node = await runtime.call(node, actor, LOCATE, (), {}, self.idle_timeout)
        try:
            self._enter_hooks(node, actor)
            await self._open_at(node, actor)
        except BaseException as error:
            if self._leave_hooks is not None:
                self._leave_hooks(error)
            raise

    def _enter_hooks(self, node: str, actor: str) -> None:
        """Begin the middleware, in a context of its own: another task may end it."""
        outbound = self._runtime.outbound
        if isinstance(outbound, ObservedOutbound) and is_observed(node, actor):
            around = outbound.around("stream", node, actor, *self._asked)
            context = copy_context()
            self._leave_hooks = lambda error: context.run(around.end, error)
            self._metadata = checked(context.run(around.__enter__).metadata)

    async def _open_at(self, node: str, actor: str) -> None:
        runtime = self._runtime
        if node == runtime.name:
            self._open_here(actor)
            return
        link = runtime.link_to(node)
        if not link.has_fast_path:
            admit = runtime.outbound.admit_call
            link, _ = await admit(link, actor, self._asked[0], self.idle_timeout)
        self._open_there(link, actor)

    def answered(self, pending: PendingStream) -> None:
        """End the stream, since the handler has returned or the call has failed."""
        pending.peer.dependents -= 1
        self._value = pending.value
        self.close(pending.error)

    def cut_off(self, failure: StreamError) -> StreamError:
        """End the stream with an error, and cancel its handler."""
        self._abandon()
        return super().cut_off(failure)

    def end(self, error: BaseException | None = None) -> None:
        """Send no more; `error` tells the other end why. Further calls do nothing."""
        if self.pending is None:  # not open: raise, since nothing can be sent
            self.check_sending()
        super().end(error)

    def leave(self, error: BaseException | None = None) -> None:
        """Close the stream, since its block was left, perhaps with an `error`."""
        self.thread.require()
        if self._leave_hooks is not None:
            self._leave_hooks(self.failure if self.over else error)
        if self.pending is not None:
            what = "the `async with` block of this stream was left"
            self.cut_off(StreamClosed(what, **self.where))

    async def result(self) -> Any:
        """Wait for the handler's value."""
        await trio.lowlevel.checkpoint_if_cancelled()
        self.thread.require()
        while not self.over:
            await self.wait_for_change()
        if self.failure is not None:
            raise self.failure.with_traceback(None)
        return self._value

    def _abandon(self) -> None:
        pending = self.pending
        if pending is not None and self._runtime.calls.take(pending.id) is not None:
            pending.peer.dependents -= 1
            self._runtime.outbound.abandon(pending)

    def _begin(self, peer: Origin, actor: str) -> PendingStream:
        """Create the entry for the pending calls, without adding it yet."""
        calls = self._runtime.calls
        calls.last_id += 1
        event = self._asked[0]
        pending = PendingStream()
        pending.begin(calls.last_id, peer, actor, event, self.idle_timeout, inf)
        pending.end = self
        return pending

    def _open_there(self, link: Link, actor: str) -> None:
        runtime = self._runtime
        if link.connection is None:
            runtime.outbound.expect_up(link, actor)
        pending = self._begin(link, actor)
        idle_timeout = m.budget_ms(self.idle_timeout)
        window = self.inflow.window
        record = [m.OPEN, actor, *self._asked, pending.id, idle_timeout, window]
        if self._metadata:
            record.append(self._metadata)
        codec = runtime.kernel.codec
        data = encode_open(codec, record, link.max_message)
        pending.ticket = link.post(data, m.OPEN, pending.id, flow=actor)
        self.transport = RemoteTransport(codec, link, pending.id, OPENER)
        self.inflow.window_excess = link.window_excess
        self._go_on(pending)
        link.flush()

    def _open_here(self, actor: str) -> None:
        runtime = self._runtime
        process = self._process(actor)
        pending = self._begin(runtime.here, actor)
        copy = runtime.localise([m.CALL, actor, *self._asked, pending.id, 0])
        window = runtime.config.stream_bytes
        other = ServerEnd(
            runtime.thread,
            runtime.here,
            window,
            self.inflow.window,
            self.idle_timeout,
        )
        other.transport = LocalTransport(runtime.localise, self)
        self.transport = LocalTransport(runtime.localise, other)
        metadata = Metadata(self._metadata, runtime.now() if self._metadata else None)
        record = [m.OPEN, *copy[1 : m.IDLE_TIMEOUT], 0, 0, metadata, other]
        other.record = runtime.here.open_calls[pending.id] = record
        self._go_on(pending)
        process.mailbox.put((record, runtime.here, 0, inf))

    def _process(self, actor: str) -> Process:
        """Return the local actor, if it can accept a stream now."""
        runtime, event = self._runtime, self._asked[0]
        process = runtime.registry.get(actor) or runtime.activate(actor)
        if process is None:
            raise runtime.outbound.no_such_actor(actor, event)
        if process.waits_for(trio.lowlevel.current_task()):
            what = "a serial handler cannot open a stream to its own actor"
            raise CallingSelf(what, to=actor, event=event)
        if process.mailbox.full and not runtime.backpressure.make_room(process):
            raise runtime.backpressure.full(runtime.name, actor, event)
        return process

    def _go_on(self, pending: PendingStream) -> None:
        """Mark the stream as open and add it to the pending calls."""
        self.pending = pending
        self.over, self.failure = False, None
        self.where = pending.where()
        self._runtime.calls.pending[pending.id] = pending
        pending.peer.dependents += 1
        self.inflow.open()
