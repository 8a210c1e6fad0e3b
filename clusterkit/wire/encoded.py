"""Values that one thread has encoded, for a record that another thread completes.

The result has the same bytes as if the whole record had been encoded at once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgpack

from clusterkit.values.packed.headers import array_header, pack
from clusterkit.values.packed.keyless import MAX_WITH_KEYS
from clusterkit.wire.durable_call import TURN
from clusterkit.wire.frame import MAX_FRAME
from clusterkit.wire.keyless_records import without_rows
from clusterkit.wire.messages import ARGS, CALL, CAST, KWARGS

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from clusterkit.wire.codec import Codec

_BEFORE_EVENT: Final = 3  # bytes: the length of the array, the kind, an empty name

_STARTS: Final = {
    CAST: array_header(KWARGS + 1) + pack(CAST),
    CALL: array_header(KWARGS + 3) + pack(CALL),  # with its number and its budget
}


def renumbered(answer: bytes, call: int) -> bytes:
    """Return the bytes of a Reply or Fault to call 0, for another call."""
    return b"".join((answer[:2], msgpack.packb(call), memoryview(answer)[3:]))


class EncodedValue(NamedTuple):
    """A message of a stream, as `stream_values.encode_value` returns it."""

    data: bytes


class EncodedArguments:
    """The event and the arguments of a call or cast.

    Args:
        codec: Encodes them.
        event: The event.
        args: The arguments.
        kwargs: The keyword arguments.
        decode: Returns the record that some bytes stand for.

    Attributes:
        is_final: Whether the bytes may be sent. If not, they only serve `decode`.

    Raises:
        EncodeError, MessageTooLarge: They could not be sent to any actor.
    """

    __slots__ = ("_data", "_decode", "is_final")

    def __init__(
        self,
        codec: Codec,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        decode: Callable[[bytes], list[Any]],
    ) -> None:
        cast = [CAST, "", event, [*args], dict(kwargs) if kwargs else None]
        self._data = codec.encode(cast, MAX_FRAME, MAX_WITH_KEYS)
        self._decode = decode
        self.is_final = True

    def __repr__(self) -> str:
        return f"<EncodedArguments bytes={self.size}>"

    @property
    def size(self) -> int:
        """Bytes of a cast with these arguments, without the actor's name."""
        return len(self._data)

    def drop_rows(self) -> None:
        """Give the instances their keys, for a peer that takes no rows."""
        self._data = without_rows(self._data)

    def decode(self) -> tuple[Sequence[Any], Mapping[str, Any]]:
        """Return new copies of the arguments and the keyword arguments."""
        record = self._decode(self._data)
        return record[ARGS], record[KWARGS] or {}

    def record(self, kind: int, actor: str, *of_a_call: int) -> bytes | None:
        """Return the bytes of a cast; with a number and a budget, those of a call.

        Returns:
            None if that is left to `Codec.encode`, which also explains any error.
        """
        if not self.is_final:
            return None
        try:
            name = pack(actor)
        except ValueError:
            return None
        rest = memoryview(self._data)[_BEFORE_EVENT:]
        return b"".join((_STARTS[kind], name, rest, pack(of_a_call)[1:]))

    def turn(self, actor: str, header: list[Any], *of_a_call: int) -> bytes | None:
        """Return the bytes of a durable call (`_turn`), or None as `record` does."""
        if not self.is_final:
            return None
        try:
            before = msgpack.packb((CALL, actor, TURN))[1:]
            packed_header = msgpack.packb(header, strict_types=True)
        except (TypeError, ValueError):
            return None
        count, start, end = self._find_arguments()
        data = memoryview(self._data)
        length = array_header(KWARGS + 1 + len(of_a_call))
        args = array_header(count + 1), data[start:end], packed_header
        return b"".join(
            (length, before, *args, data[end:], msgpack.packb(of_a_call)[1:])
        )

    def _find_arguments(self) -> tuple[int, int, int]:
        """Return the number of positional arguments, and where they start and end."""
        reader = msgpack.Unpacker(max_buffer_size=self.size)
        reader.feed(self._data)
        reader.read_array_header()
        for _ in range(ARGS):
            reader.skip()
        count, start = reader.read_array_header(), reader.tell()
        for _ in range(count):
            reader.skip()
        return count, start, reader.tell()
