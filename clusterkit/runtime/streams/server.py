"""The handler's end of a stream.

A request to open a stream (Open) is queued in the mailbox like a call. When the actor
takes it, the handler starts as a concurrent handler, and the caller receives credit to send.
The record of the request carries the handler's end, so both are forgotten together.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.stream import Stream
from clusterkit.errors import StreamClosed
from clusterkit.runtime.crash_barrier import leaves
from clusterkit.runtime.streams.end import StreamEnd
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.actors.handlers import Handler
    from clusterkit.actors.server import GenServer
    from clusterkit.runtime.local_peer import Origin
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.wire.messages import Record
    from clusterkit.wire.stream_flow_control import Chunk

SERVER_END: Final = m.WINDOW + 2
"""Index of the `ServerEnd` in the record of an open stream, after its metadata."""


MAX_AHEAD: Final = 64 * 1024 * 1024
"""Bytes that the streams of one peer may send ahead of their readers, all together.
With many streams each gets a smaller window. Otherwise a peer could make this node
store `stream_bytes` for each of its `inbound_calls`."""


def idle_timeout_of(record: Record) -> float:
    """Return the idle timeout in seconds that a request gives for both ends."""
    idle_timeout: int = record[m.IDLE_TIMEOUT]
    return idle_timeout / 1000 if idle_timeout > 0 else inf


class ServerEnd(StreamEnd):
    """The handler's end of a stream.

    Args:
        runtime: The node's.
        origin: The peer that opened the stream.
        window: Bytes that the caller may send ahead of the handler.
        credit: Bytes that the handler may send at once.
        idle_timeout: Seconds that the handler may wait while nothing moves.

    Attributes:
        record: The request that opened the stream.
    """

    __slots__ = ("_origin", "_streams", "record")

    record: Record

    def __init__(
        self,
        runtime: Runtime,
        origin: Origin,
        window: int,
        credit: int,
        idle_timeout: float,
    ) -> None:
        super().__init__(runtime.thread, window, idle_timeout)
        self._streams = runtime.inbound.streams
        self._origin = origin
        self.outflow.grant(credit)

    def send_chunk(self, chunk: Chunk) -> None:
        """Send a chunk, and count it."""
        super().send_chunk(chunk)
        self._streams.messages += 1

    def take(self) -> Chunk:
        """Return the next chunk, and count it."""
        self._streams.messages += 1
        return super().take()

    def check_sending(self) -> None:
        """Raise an error if nothing can be sent any more."""
        if not self._open and self.failure is None:  # the handler is being cancelled
            self.failure = self._no_opener()
        super().check_sending()

    def end(self, error: BaseException | None = None) -> None:
        """Send no more; `error` tells the other end why. Further calls do nothing."""
        if self._open:
            super().end(error)

    def opener_gone(self) -> None:
        """Close the stream, since its caller has left.

        The handler is cancelled as well. But it may be shielded, or have passed the
        stream to other tasks, which must not wait for ever.
        """
        self.close(None if self.inflow.ended else self._no_opener())

    def _leave(self) -> None:
        """Close the stream for other tasks that use it: its handler has ended."""
        whole = self.inflow.ended and not self.inflow.chunks
        self.inflow.discard()
        what = "the handler has ended"
        self.close(None if whole else StreamClosed(what, **self.where))

    def _no_opener(self) -> StreamClosed:
        return StreamClosed("the other end has left the stream", **self.where)

    async def run(self, handler: Handler, server: GenServer) -> Any:
        """Run the handler; return its value.

        Raises:
            Exception: What the handler raised. Errors of the stream itself are removed
                from a group with other errors. If a group has nothing else, the first
                of them is raised.
        """
        kwargs = self.record[m.KWARGS] or {}
        self._begin()
        try:
            return await handler.run(
                server, [Stream(self), *self.record[m.ARGS]], kwargs
            )
        except BaseExceptionGroup as group:
            # `split` accepts a function, but not a bound method.
            own, rest = group.split(lambda error: self.owns(error))  # noqa: PLW0108
            if own is None:
                raise
            raise leaves(own)[0] if rest is None else rest from None
        finally:
            self._origin.count_standing(-1)
            self._origin.served_streams -= 1
            self._leave()

    @property
    def _open(self) -> bool:
        return self._origin.open_calls.get(self.record[m.CALL_ID]) is self.record

    def _begin(self) -> None:
        """Grant the caller its first credit."""
        self._origin.count_standing(1)  # keeps the link open; reports when it is down
        self._origin.served_streams += 1
        if not self.inflow.ended:
            share = max(1, MAX_AHEAD // self._origin.dependents)
            self.inflow.window = min(self.inflow.window, share)
            self.transport.send_credit(self.inflow.open())
        self._origin.wake()
