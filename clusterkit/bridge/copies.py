"""Copies of values that go from one thread to another.

An actor may change a value that it has returned while another thread reads it. So
arguments and results are copied, as if they had come from another node.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.ref import take_ref
from clusterkit.errors import ClusterError, DecodeError
from clusterkit.wire import messages as m
from clusterkit.wire.codec import Codec
from clusterkit.wire.frame import array_header
from clusterkit.wire.validation import holds_undecodable

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from clusterkit.runtime.runtime import Runtime

_IMMUTABLE: Final = frozenset({type(None), bool, int, float, str, bytes})


class Copier:
    """Copies values, in any thread.

    Args:
        runtime: The node's. References in the copies belong to it.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        # A codec serves one thread at a time. There are as many as threads that have
        # copied something at the same time.
        self._spare: list[Codec] = []

    def __repr__(self) -> str:
        return f"<Copier codecs={len(self._spare)}>"

    def _codec(self) -> Codec:
        try:
            return self._spare.pop()
        except IndexError:
            return Codec(
                self._runtime.config.max_message,
                take_ref=take_ref,
                make_ref=lambda parts: self._runtime.ref(*parts),
            )

    def arguments(
        self, event: str, args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> tuple[Sequence[Any], Mapping[str, Any]]:
        """Return copies of the arguments of a call.

        Args:
            event: The event, for errors.
            args: The arguments.
            kwargs: The keyword arguments.

        Raises:
            EncodeError, MessageTooLarge: They could not be sent to another node.
            DecodeError: The class of an argument refuses its own values.
        """
        if _are_immutable(args) and _are_immutable(kwargs.values()):
            return args, kwargs
        record = self._copy([m.CALL, "", event, list(args), dict(kwargs), 0, 0])
        return record[m.ARGS], record[m.KWARGS]

    def value(self, value: Any) -> Any:
        """Return a copy of a value.

        Raises:
            EncodeError, MessageTooLarge: It could not be sent to another node.
            DecodeError: Its class refuses its own values.
        """
        if type(value) in _IMMUTABLE:
            return value
        return self._copy([m.REPLY, 0, value])[m.VALUE]

    def for_method(
        self, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> tuple[list[Any], dict[str, Any]]:
        """Return the arguments of a node's method, copied where that is possible.

        Functions and names of nodes cannot be copied, and need not be. A value that the
        method cannot use either gets its error there.
        """
        copies = {key: self._if_possible(value) for key, value in kwargs.items()}
        return [self._if_possible(value) for value in args], copies

    def _if_possible(self, value: Any) -> Any:
        try:
            return self.value(value)
        except ClusterError:
            return value

    def _copy(self, record: list[Any]) -> list[Any]:
        codec = self._codec()
        try:
            copy: list[Any] = codec.decode(array_header(1) + codec.encode(record))[0]
            codec.take_undecodable()  # it only says whether there is one
        finally:
            self._spare.append(codec)
        bad = holds_undecodable(copy)
        if bad is not None:
            raise DecodeError(f"a value cannot be copied: {bad.reason}")
        return copy


def _are_immutable(values: Iterable[Any]) -> bool:
    return _IMMUTABLE.issuperset(map(type, values))
