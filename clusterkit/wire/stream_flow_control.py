"""Flow control of streams: credit, order and end of one direction.

A stream has two directions. Each has a sender (`Outflow`) and a receiver (`Inflow`).
The receiver grants credit, and the sender sends while it has any. So the receiver
buffers at most the window that it chose and one chunk more, as the last chunk may
exceed the remaining credit. The receiver grants new credit as its application reads. So
a slow reader holds back its own sender, and no other.

Records, links and tasks are handled elsewhere.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.errors import StreamError, StreamOverrun

if TYPE_CHECKING:
    from clusterkit.errors import ClusterError

OPENER: Final = 0
ASKED: Final = 1
"""The sides of a stream: the one that opened it, and the one whose handler runs."""

RAW: Final = 0
PACKED: Final = 1
"""The forms of a chunk's data: bytes, or one message in msgpack."""

CHUNK_BYTES: Final = 32 * 1024
"""Most bytes in a chunk. Longer data is split into several chunks."""

CHUNK_COST: Final = 64
"""Credit that a chunk costs in addition to its bytes. Otherwise a window could hold any
number of empty chunks."""

MAX_CREDIT: Final = 2**62
"""Largest credit that a sender counts. More has the same effect."""


MAX_WINDOW_EXCESS: Final = 64 * 1024 * 1024
"""Bytes by which the streams of one peer may exceed their windows together. The last
message of each may exceed its window by any size. With many streams and large messages
there would be no limit to the memory they take."""


def about(number: int, side: int) -> int:
    """Return what the records of one side of a stream are about; see `OutboxEntry.about`.

    Both nodes may use the same stream id, each as the opener.

    Args:
        number: The stream id, not negative.
        side: The side that sends the records.
    """
    return number if side == OPENER else -1 - number


class Chunk(NamedTuple):
    """A received chunk.

    Attributes:
        form: `RAW`, `PACKED`, or a form that only its receiver knows.
        data: Bytes, or what the form says.
        size: Bytes that it counts for.
    """

    form: int
    data: Any
    size: int


class WindowExcess:
    """Bytes by which the streams of one peer exceed their windows.

    Attributes:
        bytes: The sum over all of them.
    """

    __slots__ = ("bytes",)

    def __init__(self) -> None:
        self.bytes = 0

    def __repr__(self) -> str:
        return f"<WindowExcess {self.bytes} of {MAX_WINDOW_EXCESS} bytes>"

    def take(self, size: int) -> bool:
        """Add `size` bytes if the limit allows; return whether it does.

        It always allows one message, whatever its size.
        """
        if self.bytes and self.bytes + size > MAX_WINDOW_EXCESS:
            return False
        self.bytes += size
        return True


class Outflow:
    """The sending side of one direction.

    Args:
        credit: The credit at the beginning.

    Attributes:
        credit: What is left; below 0 after a chunk that exceeded it.
        ended: Whether this side has ended the direction.
    """

    __slots__ = ("credit", "ended")

    def __init__(self, credit: int = 0) -> None:
        self.credit = min(credit, MAX_CREDIT)
        self.ended = False

    def __repr__(self) -> str:
        return f"<Outflow credit={self.credit}{' ended' if self.ended else ''}>"

    def spend(self, size: int) -> None:
        """Count a chunk of `size` bytes as sent. Call it only while there is credit."""
        self.credit -= size + CHUNK_COST

    def grant(self, credit: int) -> bool:
        """Add credit; return whether it was above 0."""
        if credit <= 0:
            return False
        self.credit = min(self.credit + credit, MAX_CREDIT)
        return True

    def end(self) -> bool:
        """End the direction; return whether it was still open."""
        news, self.ended = not self.ended, True
        return news


class Inflow:
    """The receiving side of one direction.

    Args:
        window: Most credit that the sender has at a time, in bytes.

    Attributes:
        window: See above.
        chunks: Received chunks that the application has not read, oldest first.
        credit: What the sender may still send. The sender may know of less, as a grant
            may be under way, but never of more.
        ended: Whether nothing more will arrive.
        error: Why the sender ended it; None if it had sent everything.
        window_excess: Shared by all streams of the peer; None for a stream within one
            node.
    """

    __slots__ = (
        "_excess",
        "_taken",
        "chunks",
        "credit",
        "ended",
        "error",
        "window",
        "window_excess",
    )

    def __init__(self, window: int) -> None:
        self.window = window
        self.chunks: deque[Chunk] = deque()
        self.credit = 0
        self.ended = False
        self.error: ClusterError | None = None
        self.window_excess: WindowExcess | None = None
        self._taken = self._excess = 0

    def __repr__(self) -> str:
        end = " ended" if self.ended else ""
        return f"<Inflow chunks={len(self.chunks)} credit={self.credit}{end}>"

    def open(self) -> int:
        """Grant the whole window, once; return the credit to send."""
        self.credit += self.window
        return self.window

    def put(self, chunk: Chunk) -> bool:
        """Add a received chunk.

        Returns:
            False if the direction has ended, and the chunk is ignored.

        Raises:
            StreamOverrun: The sender had no credit.
            StreamError: The message exceeds the window, and the peer's streams exceed
                theirs by too much already.
        """
        if self.ended:
            return False
        if self.credit <= 0:
            raise StreamOverrun("a chunk was sent without credit for it")
        credit = self.credit - chunk.size - CHUNK_COST
        if credit < -CHUNK_BYTES and self.window_excess is not None:
            if not self.window_excess.take(-credit):
                raise StreamError(
                    "the streams between these two nodes hold too many large messages"
                )
            self._excess -= credit
        self.credit = credit
        self.chunks.append(chunk)
        return True

    def pop(self) -> Chunk:
        """Return the oldest chunk, for the application to read."""
        chunk = self.chunks.popleft()
        self._taken += chunk.size + CHUNK_COST
        if self._excess and not self.chunks:
            self._give_back()
        return chunk

    def due(self, *, soon: bool = False) -> int:
        """Return the credit to grant now, and count it; 0 if it is too early.

        Credit is granted half a window at a time. So the sender seldom waits for it,
        and one record serves several chunks.

        Args:
            soon: Grant credit for everything read so far, even after the end, to show
                that the reader goes on.
        """
        if not soon and (self.ended or 2 * self._taken < self.window):
            return 0
        credit, self._taken = self._taken, 0
        self.credit += credit
        return credit

    def end(self, error: ClusterError | None = None) -> bool:
        """Note that nothing more will arrive; return whether the direction was open."""
        if self.ended:
            return False
        self.ended, self.error = True, error
        return True

    def discard(self) -> None:
        """Drop the unread chunks, and end the direction."""
        self.chunks.clear()
        self.ended = True
        self._give_back()

    def _give_back(self) -> None:
        if self.window_excess is not None:
            self.window_excess.bytes -= self._excess
        self._excess = 0
