"""Frames: cutting a byte stream into length-prefixed messages.

    frame      = u32 length | body
    sealed     = u32 length | u64 counter | u64 ack | records | 32-byte tag

Lengths are big-endian and count what follows them. A length over the limit is refused
before memory is reserved, and the buffer grows only with bytes that have arrived. So
announcing a gigabyte costs the receiver nothing.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from clusterkit.errors import ProtocolError
from clusterkit.wire.seal import TAG_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.wire.seal import Buffer

LENGTH: Final = Struct(">I")
HEADER: Final = Struct(">IQQ")
MAX_FRAME: Final = 2**32 - 1
"""Longest frame that a length prefix can announce."""

SEALED_OVERHEAD: Final = HEADER.size + TAG_BYTES - LENGTH.size
"""What the length of a sealed frame counts beside its records."""


class FrameReader:
    """Cuts a byte stream into frames of at most `limit` bytes each."""

    __slots__ = ("_rest", "limit")

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self._rest = bytearray()

    def __repr__(self) -> str:
        return f"<FrameReader waiting={len(self._rest)} limit={self.limit}>"

    def is_one_frame(self, data: Buffer) -> bool:
        """Return whether the next bytes are exactly one frame, and so need no `feed`."""
        length = len(data) - 4
        if self._rest or not 0 <= length <= self.limit:
            return False
        announced: int = LENGTH.unpack_from(data)[0]
        return announced == length

    def feed(self, data: Buffer) -> Iterator[memoryview]:
        """Return an iterator over the complete frames, each with its length prefix.

        A yielded view is valid until the next frame is requested. Slices of it stay
        valid for as long as they are kept. Exhaust the iterator, or drop the reader: an
        unfinished frame is only kept once the iterator is exhausted.

        Raises:
            ProtocolError: A length is over the limit (`reason="size"`).
        """
        rest = self._rest
        if rest:
            rest += data
            source: Buffer = rest
        else:
            source = data
        position, end = 0, len(source)
        with memoryview(source) as view:
            while end - position >= 4:
                (length,) = LENGTH.unpack_from(view, position)
                if length > self.limit:
                    raise ProtocolError(
                        f"a frame of {length} bytes is over the limit of {self.limit}",
                        "size",
                    )
                stop = position + 4 + length
                if stop > end:
                    break
                with view[position:stop] as frame:
                    yield frame
                position = stop
        # A bytearray cannot be resized while a view of it exists, and a traceback or a
        # profiler may keep a view. So never resize a buffer that frames were cut from:
        # start a new one.
        if source is not rest:
            rest += source[position:]
        elif position:
            self._rest = rest[position:]

    @property
    def waiting(self) -> int:
        """Bytes buffered of an unfinished frame."""
        return len(self._rest)

    def take_rest(self) -> bytes:
        """Return and forget the bytes of an unfinished frame."""
        rest = bytes(self._rest)
        self._rest.clear()
        return rest
