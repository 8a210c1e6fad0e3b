"""Entries of the outbox: encoded records, kept until the peer acknowledges them."""

from __future__ import annotations

from typing import NamedTuple


class Piece:
    """An encoded record in several parts, which are joined when the frame is written.

    The longest part is a view of a larger record. Joining the parts here would copy
    every byte once more. A view keeps the larger record in memory; see `own`.

    Args:
        parts: The bytes of the record, in order.
    """

    __slots__ = ("__weakref__", "_length", "parts")

    def __init__(self, *parts: bytes | memoryview) -> None:
        self.parts = parts
        self._length = sum(map(len, parts))

    def __len__(self) -> int:
        return self._length

    def __bytes__(self) -> bytes:
        return b"".join(self.parts)

    def own(self) -> None:
        """Copy the parts, so that the larger record can be freed."""
        self.parts = (bytes(self),)

    def __repr__(self) -> str:
        return f"<Piece of {self._length} bytes>"


RawEntry = tuple["bytes | Piece", int, "int | str | None"]


class OutboxEntry(NamedTuple):
    """One encoded record, with what is needed to account for it.

    On the hot path it is a plain tuple (`RawEntry`). The names are for reading.
    """

    data: bytes | Piece
    """The encoded record. Only the last record of a frame may be a `Piece`."""

    kind: int
    about: int | str | None
    """For a Call, Open, Reply or Fault the call's id; for a Cast the actor; for a
    Down the actor that gets it, if known; for a Chunk, Credit or End the result of
    `stream_flow_control.about`. Otherwise None."""
