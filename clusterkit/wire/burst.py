"""Bursts: consecutive casts to one handler, which differ only in their arguments.

A burst encodes what its casts share once, and needs no outbox entry for each. On the wire
they are ordinary Casts.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgpack

from clusterkit.values.packed.headers import array_header
from clusterkit.wire.messages import CAST

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from clusterkit.wire.codec import Codec
    from clusterkit.wire.outbox_entry import RawEntry

_TAIL: Final[bytes] = msgpack.packb(None)  # a Cast ends with its keyword arguments


class Burst:
    """Encoded casts. Iteration yields the entries that they would have been one by one.

    Args:
        actor: Their receiver.
        head: The bytes that each has before its first argument.
        arguments: The encoded arguments of each.
    """

    def __init__(self, actor: Any, head: bytes, arguments: list[bytes]) -> None:
        self._actor = actor
        self._head = head
        self._arguments = arguments

    def __repr__(self) -> str:
        return f"<Burst of {len(self)} to {self._actor}>"

    def __len__(self) -> int:
        return len(self._arguments)

    def __iter__(self) -> Iterator[RawEntry]:
        head, actor = self._head, self._actor
        return iter([(head + each + _TAIL, CAST, actor) for each in self._arguments])

    def records(self) -> bytes:
        """Return the Casts, one after the other."""
        return b"".join((self._head, (_TAIL + self._head).join(self._arguments), _TAIL))


class BurstWriter:
    """Collects casts without keyword arguments, from `open` until `close`.

    Args:
        codec: Encodes them.
        actor: Their receiver.
        event: Its handler.
        arity: Their number of arguments.
        has_rows: Whether those may have rows (`values/packed/keyless.py`).

    Attributes:
        size: Bytes of the records that it has collected.
    """

    def __init__(
        self,
        codec: Codec,
        actor: Any,
        event: str,
        arity: int,
        *,
        has_rows: bool = False,
    ) -> None:
        self.size = 0
        self._codec = codec
        self._actor = actor
        self._event = event
        self._arity = arity
        self._has_rows = has_rows
        empty = codec.encode([CAST, actor, event, [], None])
        self._head = empty.removesuffix(array_header(0) + _TAIL) + array_header(arity)
        self._overhead = len(self._head) + len(_TAIL)
        self._arguments: list[bytes] = []
        self._max_casts = self._max_bytes = self._row_limit = 0

    def __repr__(self) -> str:
        return f"<BurstWriter {len(self)} to {self._actor}.{self._event}>"

    def __len__(self) -> int:
        return len(self._arguments)

    def open(self, entries: Iterable[RawEntry], max_casts: int, max_bytes: int) -> bool:
        """Begin with these entries, if all are such casts; return whether they are.

        Args:
            entries: At least one.
            max_casts: Length up to which `add` takes more.
            max_bytes: The same for `size`.
        """
        arguments, size = [], 0
        for entry in entries:
            data = bytes(entry[0])
            if not data.startswith(self._head) or not data.endswith(_TAIL):
                return False
            arguments.append(data[len(self._head) : -len(_TAIL)])
            size += len(data)
        self._arguments, self.size = arguments, size
        self._max_casts, self._max_bytes = max_casts, max_bytes
        if self._has_rows:
            self._row_limit = (max_bytes - self._overhead) // (self._arity or 1)
        return True

    def offer(self, actor: object, event: object, args: Sequence[Any]) -> bool:
        """Like `add`, for a cast that may be to another handler."""
        if type(actor) is not str or type(event) is not str:
            return False
        return actor == self._actor and event == self._event and self.add(tuple(args))

    def add(self, args: tuple[Any, ...]) -> bool:
        """Add a cast if its arguments are valid and fit; return whether they do."""
        if len(args) != self._arity or len(self._arguments) >= self._max_casts:
            return False
        data = self._codec.encode_arguments(args, self._row_limit)
        if data is None:
            return False
        size = self.size + len(data) + self._overhead
        if size > self._max_bytes:  # also if code of an argument has caused a `close`
            return False
        self._arguments.append(data)
        self.size = size
        return True

    def close(self) -> Burst:
        """Hand over the casts, and take no more."""
        arguments, self._arguments = self._arguments, []
        self._max_casts = self._max_bytes = 0
        return Burst(self._actor, self._head, arguments)
