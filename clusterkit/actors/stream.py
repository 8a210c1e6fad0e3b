"""Streams as users see them: `Stream` in a handler, `OpenStream` for its caller.

`send_yielded` connects a handler that yields to its `Stream`.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Generator
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

from clusterkit.errors import ConfigError, StreamTooLong
from clusterkit.wire.stream_flow_control import RAW

if TYPE_CHECKING:
    from types import TracebackType
    from typing import Self

    from clusterkit.runtime.send.streams import ClientEnd
    from clusterkit.runtime.streams.end import StreamEnd

R = TypeVar("R")

COLLECT_LIMIT: Final = 10_000_000
"""Bytes that `collect` keeps by default."""


class Stream:
    """One end of a stream, as the handler marked `@stream` receives it.

    Both ends can send and receive at the same time. Iterate to receive:

        @stream
        async def write(self, incoming: Stream, path: str) -> int:
            size = 0
            async for piece in incoming:
                size += len(piece)
            return size

    Bytes arrive in pieces of at most 32 KiB, however they were sent. Any other object
    is a message and arrives whole.

    The caller sends its data, and then awaits `finish`, which returns the handler's
    result:

        async with files.stream(Files.write, "notes.txt") as upload:
            await upload.send(b"some text")
            size = await upload.finish()

    For large data in both directions, send in one task and read in another. Otherwise
    both buffers fill up, and the two ends wait for each other.

    One message may be larger than `stream_bytes`. All streams between two nodes together
    may exceed their buffers by 64 MiB; a stream that would exceed that ends with
    `StreamError`. So send large data as bytes. A node with hundreds of open streams gives
    each a smaller buffer.

    While its handler runs, a stream counts as one message in the actor's mailbox, and as
    one of the `inbound_calls` of its peer. When the handler returns, the values that it has
    not read are lost. What it has sent can still be read, even after `NodeDown`.

    Guarantees:
        Each end receives what the other sends once and in order, even if the connection
        breaks and comes back. If anything is missing, it gets an exception. A sender is
        never ahead of its reader by more than `stream_bytes` and one message. A stream ends
        when the actor stops or restarts, when either process ends, and when the connection
        is lost for too long (`NodeDown`).

    Cancellation:
        A cancelled receive loses nothing. If you cancel the `send` of a message, nothing of
        it was sent. If you cancel the `send` of bytes, some of them may have been sent.
    """

    __slots__ = ("_end",)

    def __init__(self, end: StreamEnd) -> None:
        self._end = end

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._end!r}>"

    async def send(self, message: Any) -> None:
        """Send bytes, or any message that could be an argument of a call.

        Waits while the other end is too far behind, or the link is busy. If several tasks
        send at once, each waits until the previous send has finished.

        Args:
            message: `bytes`, `bytearray` and `memoryview` are sent as bytes. The other end
                gets a copy of any other data, also within a node.

        Raises:
            StreamClosed: The handler has returned and receives no more.
            StreamTimeout: Nothing moved for too long. The stream is over.
            EncodeError, MessageTooLarge: The message cannot be sent. The stream
                continues.
            RuntimeError: This end has called `end`.
            CallError, NodeDown: The stream has ended for another reason.

        Cancellation:
            If you were sending a message, nothing of it was sent. If you were sending
            bytes, some of them may have been sent.
        """
        await self._end.send(message)

    def end(self) -> None:
        """Send no more; receiving is still possible.

        A handler need not call this, since returning has the same effect. Further calls
        do nothing.

        Raises:
            RuntimeError: The stream is not open yet.
        """
        self._end.end()

    def fail(self, error: Exception) -> None:
        """Send no more because of an error, which the other end raises when it reads.

        The reader gets it as it would get an error of a handler: a `Rejected`
        unchanged, any other exception as a `RemoteFault`. After `end` this does
        nothing. A handler that calls it goes on, and `result` still returns its value.

        Args:
            error: Why there is no more.

        Raises:
            TypeError: `error` is not an exception instance.
            RuntimeError: The stream is not open yet.
        """
        if not isinstance(error, Exception):  # None would mean a normal end
            raise TypeError(f"fail() needs an exception, not {error!r:.100}")
        self._end.end(error)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        """Return the next piece of bytes, or the next message.

        Raises:
            StopAsyncIteration: The other end sends no more.
            StreamTimeout: Nothing moved for too long. The stream is over.
            BadMessage: This message cannot be decoded here. Those after it can still be
                received.
            CallError, NodeDown: The stream has ended, and everything received before
                was read. After `fail` at the other end, this is its error.
        """
        chunk = await self._end.next()
        if chunk is None:
            raise StopAsyncIteration
        return self._end.value_of(chunk)

    async def collect(self, limit: int = COLLECT_LIMIT) -> Any:
        """Receive everything until the other end sends no more.

        Args:
            limit: Maximum number of bytes to keep. Messages count with their encoded size;
                a message from the same node counts as a byte for each item of its containers,
                and at least as 64 bytes.

        Returns:
            The bytes as one object, `b""` if nothing arrived. If messages arrived, a
            list of them.

        Raises:
            ConfigError: The limit is not a number. Nothing was received.
            StreamTooLong: There is more than `limit`. The stream is over.
            CallError, NodeDown: As when receiving.

        Cancellation:
            What was received so far is lost.
        """
        _check_limit(limit)
        parts, size, raw = [], 0, True
        while (chunk := await self._end.next()) is not None:
            size += chunk.size
            if size > limit:
                error = StreamTooLong(f"more than {limit} bytes", **self._end.where)
                raise self._end.cut_off(error)
            raw = raw and chunk.form == RAW
            parts.append(self._end.value_of(chunk))
        return b"".join(parts) if raw else parts


class OpenStream(Stream, Generic[R]):
    r"""The end of a stream that opened it; see `ActorRef.stream`.

    Entering the block opens the stream, leaving the block closes it. If the handler has
    not returned by then, it is cancelled.

        async with files.stream(Files.write, "log") as out:
            await out.send(b"one line\n")
            size = await out.finish()
    """

    __slots__ = ("_opened",)

    def __init__(self, end: ClientEnd) -> None:
        super().__init__(end)
        self._opened = end

    async def __aenter__(self) -> Self:
        await self._opened.open()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._opened.leave(error)

    async def result(self) -> R:
        """Wait for the handler to return; return its value.

        The handler may itself wait for data from this end, or for this end to receive
        what it sends. Then do that first, or in another task.

        Raises:
            StreamTimeout: Nothing moved for too long. The stream is over, and the
                handler is cancelled.
            CallError, NodeDown: The stream has ended for another reason, as for a call.

        Cancellation:
            Ends this wait only.
        """
        value: R = await self._opened.result()
        return value

    async def finish(self) -> R:
        """Send no more, and wait for the handler's value.

        For errors and cancellation, see `result`.
        """
        self.end()
        return await self.result()


def _check_limit(limit: object) -> None:
    if not isinstance(limit, (int, float)) or not limit >= 0:
        raise ConfigError(
            f"limit must be a number of bytes, 0 or more, not {limit!r:.100}"
        )


async def send_yielded(generator: object, out: Stream) -> Any:
    """Run a generator to its end in this task, and send what it yields.

    This runs `@stream` methods that yield: each `yield x` acts as `await out.send(x)`. So
    an error of `send` is raised at the `yield`, and so is a cancellation. Merely closing
    the generator would hide it from the generator's cancel scopes and nurseries.

    Returns:
        What it returns; None if it is asynchronous.

    Raises:
        TypeError: A decorator of the method has returned something else than a generator.
    """
    if isinstance(generator, AsyncGenerator):
        return await _run_async(generator, out)
    if isinstance(generator, Generator):
        return await _run_plain(generator, out)
    raise TypeError(
        "a @stream method yields, but its decorator has returned a "
        f"{type(generator).__name__}; let the decorator return a generator"
    )


async def _run_async(generator: AsyncGenerator[Any, None], out: Stream) -> None:
    resume = generator.asend(None)
    while True:
        try:
            message = await resume
        except StopAsyncIteration:
            return
        try:
            await out.send(message)
        except BaseException as error:  # noqa: BLE001 - raised again at the `yield`
            resume = generator.athrow(error)
        else:
            resume = generator.asend(None)


async def _run_plain(generator: Generator[Any, None, Any], out: Stream) -> Any:
    failure: BaseException | None = None
    while True:
        try:
            message = next(generator) if failure is None else generator.throw(failure)
        except StopIteration as end:
            return end.value
        try:
            await out.send(message)
        except BaseException as error:  # noqa: BLE001 - raised again at the `yield`
            failure = error
        else:
            failure = None
