"""The bulk lane: sends large records in pieces, without reordering.

A record of more than `MAX_WHOLE` bytes is sent in pieces, at most one per frame, so
that small records can pass between them. Records that must stay in order, such as all
for one actor, form a *flow*. Each flow is first in, first out, and flows take turns.

The receiver limits how much it assembles at once. So the lane starts a large record
only if that limit has room for it.

A *barrier* is a record that must not overtake anything queued before it, in any flow:
the Down of an actor that has stopped.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final, cast
from weakref import WeakSet

from clusterkit.values.packed.headers import array_header, bin_header, pack
from clusterkit.wire.messages import FRAGMENT
from clusterkit.wire.outbox_entry import OutboxEntry, Piece

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterator

    from clusterkit.wire.outbox_entry import RawEntry

MAX_WHOLE: Final = 64 * 1024
"""Largest record that is sent whole, in bytes, in the same lane as small ones."""

PIECE: Final = 129 * 1024
"""Bytes in each piece of a large record. While a piece is being sent, the next one is
hashed; and a small record waits for one piece at most. Pieces of half the size cost
both ends a tenth more time. The extra KiB keeps a message with a power of two of data
from ending in a tiny piece."""

MAX_UNDER_WAY: Final = 64
"""Large records of one conversation that may be started and not complete."""


class BulkEntry:
    """A queued record, of which some pieces may have been sent.

    Attributes:
        id: Identifies the record, here and on the wire.
        entry: The whole record.
        flow: The flow it belongs to.
        behind: Ticket of the last record in the outbox's line when this one was queued.
            The line must be sent up to there first.
        has_room: Whether the receiver has room for it.
        sent: Bytes of it that were sent.
    """

    __slots__ = ("_pieces", "behind", "entry", "flow", "has_room", "id", "sent")

    def __init__(
        self, id: int, entry: OutboxEntry, flow: Hashable, behind: int
    ) -> None:
        self.id = id
        self.entry = entry
        self.flow = flow
        self.behind = behind
        self.has_room = False
        self.sent = 0
        # Pieces that are still kept, in case they must be sent again.
        self._pieces: WeakSet[Piece] = WeakSet()

    def __repr__(self) -> str:
        return f"<BulkEntry {self.id} {self.sent} of {len(self.entry.data)} bytes>"

    @property
    def large(self) -> bool:
        """Whether the record is sent in pieces."""
        return len(self.entry.data) > MAX_WHOLE

    def next_piece(self) -> RawEntry:
        """Return the record that carries the next piece.

        The last piece is an entry of the whole record's kind: once it is sent, the
        whole record counts as sent.
        """
        data, kind, about = self.entry
        begin, end = self.sent, min(self.sent + PIECE, len(data))
        self.sent = end
        rest = len(data) - end
        head = array_header(4 if begin else 6) + pack(FRAGMENT) + pack(self.id)
        head += pack(rest) + bin_header(end - begin)
        tail = b"" if begin else pack(kind) + pack(about)
        whole = memoryview(cast("bytes", data))  # a queued record is never a Piece
        piece = Piece(head, whole[begin:end], tail)
        self._pieces.add(piece)
        return (piece, FRAGMENT, None) if rest else (piece, kind, about)

    def detach_pieces(self) -> None:
        """Copy the pieces that were sent, so that the whole record can be freed."""
        for piece in list(self._pieces):
            piece.own()
        self._pieces.clear()

    def restart(self) -> int:
        """Start again at the first byte; return how many bytes had been sent."""
        again, self.sent = self.sent, 0
        self._pieces.clear()
        return again


class Bulk:
    """The queue of the bulk lane.

    Args:
        most: Bytes of large records that the receiver assembles at once. A single
            record may always be started, whatever its size.
    """

    def __init__(self, most: int) -> None:
        self.most = most
        self._waiting: dict[int, BulkEntry] = {}
        self._flows: dict[Hashable, deque[BulkEntry]] = {}
        # Flows whose first record may be sent, in the order of their turns; then flows
        # whose first record is large and waits for room at the receiver.
        self._ready: deque[Hashable] = deque()
        self._held_up: deque[Hashable] = deque()
        self._under_way = 0
        self._begun = 0
        self._barriers: deque[tuple[int, RawEntry]] = deque()

    def __len__(self) -> int:
        return len(self._waiting) + len(self._barriers)

    def __repr__(self) -> str:
        return f"<Bulk messages={len(self)} flows={len(self._flows)}>"

    def __contains__(self, id: int) -> bool:
        """Return whether a record is queued and not completely sent."""
        return id in self._waiting

    def holds(self, flow: Hashable) -> bool:
        """Return whether records of this flow are queued."""
        return flow in self._flows

    def put(self, id: int, entry: OutboxEntry, flow: Hashable, behind: int) -> None:
        """Queue a record at the end of its flow.

        Args:
            id: Must be higher than all before.
            entry: The record.
            flow: The flow it belongs to.
            behind: See `BulkEntry`.
        """
        waiting = self._waiting[id] = BulkEntry(id, entry, flow, behind)
        line = self._flows.get(flow)
        if line is None:
            self._flows[flow] = line = deque((waiting,))
            self._go_on(flow, line)
        else:
            line.append(waiting)

    def put_barrier(self, id: int, entry: RawEntry) -> None:
        """Keep a record until everything queued now has been sent; see `released`."""
        self._barriers.append((id, entry))

    def released(self) -> Iterator[RawEntry]:
        """Remove and yield the barriers that may be sent now."""
        while self._barriers and self._oldest() > self._barriers[0][0]:
            yield self._barriers.popleft()[1]

    def take(
        self, max_bytes: int, max_records: int, gone: int
    ) -> tuple[list[RawEntry], int]:
        """Remove and return the records that the next flow puts into a frame.

        That is one piece of a large record, or several small ones up to the bounds. At
        least one is returned if `max_records` allows it and any flow may send.

        Args:
            max_bytes: Limit for small records, in bytes.
            max_records: Largest number of records.
            gone: Ticket up to which the outbox's line has been sent; see
                `BulkEntry.behind`.

        Returns:
            The entries, and by how many bytes the queue has shrunk.
        """
        flow = self._next_flow(gone) if max_records > 0 else None
        if flow is None:
            return [], 0
        line = self._flows[flow]
        if line[0].large:
            entries, size = self._take_piece(line)
        else:
            entries, size = self._take_small(line, max_bytes, max_records, gone)
        self._go_on(flow, line)
        return entries, size

    def _next_flow(self, gone: int) -> Hashable | None:
        """Remove and return the next flow that may send, or None."""
        for _ in range(len(self._ready)):
            flow = self._ready.popleft()
            if self._flows[flow][0].behind <= gone:
                return flow
            self._ready.append(flow)
        return None

    def _take_piece(self, line: deque[BulkEntry]) -> tuple[list[RawEntry], int]:
        first = line[0]
        before = first.sent
        piece = first.next_piece()
        if first.sent == len(first.entry.data):
            self._leave(line)
        return [piece], first.sent - before

    def _take_small(
        self, line: deque[BulkEntry], max_bytes: int, max_records: int, gone: int
    ) -> tuple[list[RawEntry], int]:
        entries: list[RawEntry] = []
        size = 0
        while line and len(entries) < max_records:
            first, entry = line[0], line[0].entry
            if first.large or first.behind > gone:
                break
            if entries and size + len(entry.data) > max_bytes:
                break
            entries.append(entry)
            size += len(entry.data)
            self._leave(line)
        return entries, size

    def withdraw(self, id: int) -> BulkEntry | None:
        """Take back a record that was not completely sent; return None if it was.

        If a part was sent (`sent`), the caller must inform the receiver.
        """
        waiting = self._waiting.get(id)
        if waiting is None:
            return None
        flow = waiting.flow
        line = self._flows[flow]
        if line[0] is waiting:
            (self._ready if flow in self._ready else self._held_up).remove(flow)
            self._leave(line)
            self._go_on(flow, line)
        else:
            line.remove(waiting)
            del self._waiting[id]
        waiting.detach_pieces()
        return waiting

    def restart(self) -> int:
        """Send all unfinished records again from their first byte.

        Call it when the conversation that carried their pieces is closed.

        Returns:
            How many bytes are queued again.
        """
        return sum(line[0].restart() for line in self._flows.values())

    def __iter__(self) -> Iterator[BulkEntry]:
        return iter(list(self._waiting.values()))

    def barriers(self, unwanted: Callable[[RawEntry], bool]) -> list[OutboxEntry]:
        """Remove and return the barriers that are `unwanted`."""
        found = [OutboxEntry(*entry) for _, entry in self._barriers if unwanted(entry)]
        self._barriers = deque(b for b in self._barriers if not unwanted(b[1]))
        return found

    def _oldest(self) -> float:
        return next(iter(self._waiting), float("inf"))

    def _leave(self, line: deque[BulkEntry]) -> None:
        """Remove the first record of a flow, and give its room to waiting flows."""
        first = line.popleft()
        del self._waiting[first.id]
        if not first.has_room:
            return
        self._begun -= 1
        self._under_way -= len(first.entry.data)
        while self._held_up and self._place(self._flows[self._held_up[0]][0]):
            self._ready.append(self._held_up.popleft())

    def _go_on(self, flow: Hashable, line: deque[BulkEntry]) -> None:
        """Queue the flow for its next turn, if it has more records."""
        if not line:
            del self._flows[flow]
        elif not line[0].large or line[0].has_room or self._place(line[0]):
            self._ready.append(flow)
        else:
            self._held_up.append(flow)

    def _place(self, first: BulkEntry) -> bool:
        """Reserve room at the receiver for a large record, if there is any."""
        size = len(first.entry.data)
        first.has_room = self._begun == 0 or (
            self._begun < MAX_UNDER_WAY and self._under_way + size <= self.most
        )
        if first.has_room:
            self._begun += 1
            self._under_way += size
        return first.has_room
