"""Reassembly: puts large records together from their pieces, within limits.

A piece is acknowledged when it arrives, so the pieces received are kept as long as the
conversation, across connections.

There are two limits. A peer may not have more under way than its largest message. It
knows this limit, so exceeding it is a protocol error. All peers of a node together
share one `Room`, whose state they cannot know: a record that finds no room is refused,
and its pieces are dropped. If room is short, a record that had no piece for `STALE`
seconds loses its room. Casts need no room, since their senders could not repeat them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.errors import ProtocolError
from clusterkit.values.packed.headers import array_header
from clusterkit.wire import messages as m
from clusterkit.wire.bulk import MAX_UNDER_WAY
from clusterkit.wire.frame import MAX_FRAME

if TYPE_CHECKING:
    from clusterkit.wire.messages import Record

MIN_PIECE: Final = 4096
"""Least size of every piece but the last, in bytes. A large record in tiny pieces would
cost many times its size."""


STALE: Final = 30.0
"""Seconds without a piece after which a record may lose its room to another. Its sender
may have crashed, while the link is kept."""


class Room:
    """Memory that the unfinished records of all peers share.

    Attributes:
        most: Its size, in bytes.
        taken: Bytes in use.
    """

    __slots__ = ("_held", "most", "taken")

    def __init__(self, most: int = MAX_FRAME) -> None:
        self.most = most
        self.taken = 0
        # In the order of their last piece, the oldest first.
        self._held: dict[_Partial, None] = {}

    def __repr__(self) -> str:
        return f"<Room {self.taken} of {self.most} bytes>"

    def take(self, partial: _Partial, now: float) -> bool:
        """Reserve room for a record; return whether there was any.

        An empty room accepts any record, whatever its size.
        """
        while self.taken and self.taken + partial.size > self.most:
            oldest = next(iter(self._held))
            if now < oldest.last_piece + STALE:
                return False
            self.give_back(oldest)
            oldest.refuse()
        self.taken += partial.size
        self._held[partial] = None
        partial.has_room = True
        return True

    def note(self, partial: _Partial, now: float) -> None:
        """Note that a piece of the record has arrived."""
        del self._held[partial]
        self._held[partial] = None
        partial.last_piece = now

    def give_back(self, partial: _Partial) -> None:
        """Free the room of a record."""
        del self._held[partial]
        self.taken -= partial.size
        partial.has_room = False


class Whole(NamedTuple):
    """A complete record: its bytes, after the msgpack header of an array of one."""

    data: bytearray


class NoRoom(NamedTuple):
    """A refused record: its kind, and what it is about."""

    kind: int
    about: int | str | None


class _Partial:
    """An unfinished record."""

    __slots__ = (
        "_about",
        "data",
        "has_room",
        "last_piece",
        "refused",
        "rest",
        "size",
        "unreported",
    )

    def __init__(self, size: int, what: NoRoom, now: float) -> None:
        self.size = self.rest = size
        self.last_piece = now
        self.refused = self.has_room = False
        self.unreported: NoRoom | None = None
        self._about = what
        # Append each piece as it arrives. Joining all of them at the end would block
        # the event loop for long.
        self.data = bytearray(array_header(1))

    def refuse(self) -> None:
        """Drop the pieces received; `Reassembly.take` reports it at the next piece."""
        self.refused, self.unreported = True, self._about
        self.data = bytearray()


class Reassembly:
    """The unfinished large records of one incoming conversation.

    Args:
        room: Shared by all peers.
    """

    __slots__ = ("_partials", "_under_way", "room")

    def __init__(self, room: Room) -> None:
        self.room = room
        self._partials: dict[int, _Partial] = {}
        self._under_way = 0

    def __repr__(self) -> str:
        return f"<Reassembly records={len(self._partials)} bytes={self._under_way}>"

    def take(
        self, piece: Record, max_message: int, now: float
    ) -> Whole | NoRoom | None:
        """Add a Fragment to its record.

        Args:
            piece: A well-formed Fragment.
            max_message: Largest record, and most bytes that may be under way.
            now: The time, in seconds.

        Returns:
            The record when it is complete, `NoRoom` once if there is no room for it,
            otherwise None.

        Raises:
            ProtocolError: The piece fits no record, or a limit is exceeded.
        """
        number, rest, part = piece[m.FRAGMENT_ID], piece[m.REST], piece[m.PART]
        partial = self._partials.get(number)
        if rest == m.TAKEN_BACK:
            if partial is not None:
                self._drop(number, partial)
            return None
        if rest < 0 or len(part) < (MIN_PIECE if rest else 1):
            raise ProtocolError(f"a piece of {len(part)} bytes, with {rest} to follow")
        if partial is None:
            partial = self._begin(piece, rest + len(part), max_message, now)
        if partial.rest != rest + len(part):
            raise ProtocolError("the piece does not continue where the last one ended")
        partial.rest = rest
        no_room, partial.unreported = partial.unreported, None
        if not partial.refused:
            partial.data += part
        if partial.has_room:
            self.room.note(partial, now)
        if rest:
            return no_room
        self._drop(number, partial)
        return no_room if partial.refused else Whole(partial.data)

    def clear(self) -> None:
        """Forget all records, as the conversation is closed."""
        for number, partial in list(self._partials.items()):
            self._drop(number, partial)

    def _begin(
        self, piece: Record, size: int, max_message: int, now: float
    ) -> _Partial:
        if len(piece) <= m.WHOLE_ABOUT:
            raise ProtocolError("the first piece does not say what it belongs to")
        kind: Any = piece[m.WHOLE_KIND]
        about: Any = piece[m.WHOLE_ABOUT]
        if type(kind) is not int or type(about) not in m.LARGE.get(kind, ()):
            raise ProtocolError("a record of this kind must not be sent in pieces")
        if self._under_way + size > max_message or (
            len(self._partials) >= MAX_UNDER_WAY
        ):
            raise ProtocolError("too many unfinished large records", "size")
        partial = _Partial(size, NoRoom(kind, about), now)
        if kind != m.CAST and not self.room.take(partial, now):
            partial.refuse()
        self._partials[piece[m.FRAGMENT_ID]] = partial
        self._under_way += size
        return partial

    def _drop(self, number: int, partial: _Partial) -> None:
        del self._partials[number]
        self._under_way -= partial.size
        if partial.has_room:
            self.room.give_back(partial)
