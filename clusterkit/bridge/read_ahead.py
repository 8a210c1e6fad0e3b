"""`StreamReadAhead`: lets another thread read a stream's backlog without waiting for the node's.

The node's thread decodes the messages that have arrived, but leaves their chunks in the
stream. It takes a chunk only after the reader has taken the message. So the sender gets no
credit for a message that nobody has read.
"""

from __future__ import annotations

from collections import deque
from contextlib import contextmanager, suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from clusterkit.runtime.streams.end import YIELD_EVERY

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.bridge.copies import Copier
    from clusterkit.runtime.streams.end import StreamEnd
    from clusterkit.wire.stream_flow_control import Chunk

MAX_BYTES: Final = 256 * 1024
"""Encoded bytes of the messages that are decoded ahead. One local message may pass that."""


class StreamReadAhead:
    """The next messages of a stream. Only `take` may be called outside the node's thread.

    Args:
        end: The stream's end.
        copier: Copies the messages of an actor of this node; None for another node's.
        is_on: Whether to decode ahead; a reader in the node's thread gains nothing by that.
    """

    def __init__(self, end: StreamEnd, copier: Copier | None, *, is_on: bool) -> None:
        self._end, self._copier = end, copier
        self._room = 0  # what is left of `MAX_BYTES`
        self._messages: deque[Any] = deque()
        self._decoded = 0  # chunks at the front of the stream, whether read or not
        self._pauses = 0 if is_on else 1
        self._is_reported = False

    def take(self, soon: Callable[[Callable[[], None]], None]) -> Any:
        """Return a decoded message, or `NotImplemented`. `soon` reaches the node's thread."""
        message = self._pop()
        if message is not NotImplemented and not self._is_reported:
            self._is_reported = True
            soon(self._grant)
        return message

    def next(self) -> Any:
        """Return the next message if it has arrived; else `NotImplemented`."""
        end = self._end
        message: Any = NotImplemented
        if self._decoded:
            message = self._pop()
            self._grant()
        if message is NotImplemented and end.inflow.chunks:
            self._room = MAX_BYTES
            message = self._decode(end.take())
            if not self._pauses:
                self._fill()
        return message

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Leave all unread messages to code that reads the stream itself."""
        with suppress(IndexError):  # one by one, since a reader may take some meanwhile
            while True:
                self._messages.pop()
                self._decoded -= 1
        self._grant()
        self._pauses += 1
        try:
            yield
        finally:
            self._pauses -= 1

    def _pop(self) -> Any:
        if not self._end.inflow.chunks:  # an error may have dropped the unread ones
            return NotImplemented
        try:
            return self._messages.popleft()
        except IndexError:
            return NotImplemented

    def _grant(self) -> None:
        """Take the chunks of the messages that were read."""
        self._is_reported = False  # first, so that a later read is reported again
        end, read = self._end, self._decoded - len(self._messages)
        self._decoded -= read
        for _ in range(min(read, len(end.inflow.chunks))):
            end.take()

    def _decode(self, chunk: Chunk) -> Any:
        end = self._end
        value = end.value_of(chunk)
        if self._copier is None:
            return value
        # A local chunk's size leaves out the texts and bytes that it shares with its sender.
        copy = self._copier.value(value, self._use_room)
        return end.restore(copy) if end.restore else copy  # members of enums again

    def _use_room(self, size: int) -> None:
        self._room -= size

    def _fill(self) -> None:
        for chunk in [*islice(self._end.inflow.chunks, YIELD_EVERY)]:
            self._room -= chunk.size
            if self._room < 0:
                return
            try:
                self._messages.append(self._decode(chunk))
            except Exception:  # noqa: BLE001 - its own read decodes it again, and raises
                return
            self._decoded += 1
