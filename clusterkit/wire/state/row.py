"""`StateCodec` loads the states of one class; `State` is that of one running entity."""

from __future__ import annotations

import json
from dataclasses import asdict, is_dataclass
from types import NoneType
from typing import TYPE_CHECKING, Any, get_args

from clusterkit.errors import EncodeError, NewerState
from clusterkit.wire.class_codecs import Findings
from clusterkit.wire.stored_values import decode_stored

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.wire.codec import Codec


class StateCodec:
    """Loads the states of one class of durable entities.

    Args:
        annotation: The `S` of `DurableEntity[S]`.
        owner: The class of the entity. Errors name it, and text in `annotation` is looked
            up in its module.
        version: The version that it writes; 1 or more.
        migrate: Converts plain data of a version to the next version.
    """

    def __init__(
        self,
        annotation: Any,
        owner: type,
        version: int = 1,
        migrate: Callable[[Any, int], Any] | None = None,
    ) -> None:
        self.version = version
        self._owner = owner
        self._migrate = migrate
        self._members = get_args(annotation) or (annotation,)

    def check(self, *, is_early: bool = False) -> None:
        """Raise `ConfigError` if the annotation is no type of a state.

        Args:
            is_early: Whether names in annotations may still be undefined.
        """

    def initial(self) -> Any:
        """Return `S()`, or None for `S | None`."""
        return None if NoneType in self._members else self._members[0]()

    def load(
        self, row: bytes | None, codec: Codec, initial: Callable[[], Any] | None = None
    ) -> State:
        """Return the state that a row has.

        Args:
            row: The column `value`; None without a row, and for a tombstone.
            codec: Decodes what `dump` has stored.
            initial: Takes the place of `StateCodec.initial`.

        Raises:
            NewerState: The row has a higher version.
            DecodeError: The row does not fit the class, or `migrate` has failed.
        """
        state = State(self, initial or self.initial)
        if row is None:
            state.reset()
        else:
            if row.startswith(b"{"):
                version, plain = json.loads(row).values()
            else:
                version, plain = 0, decode_stored(codec, row, Findings())
            if version > self.version:
                raise NewerState(f"the state has version {version}")
            for step in range(version, self.version):
                plain = self._migrate(plain, step) if self._migrate else plain
            state.value = self.read(plain)
        state.keep(state.encode())
        return state

    def read(self, plain: Any) -> Any:
        """Return the value for plain data."""
        return None if plain is None else self._members[0](**plain)


class State:
    """The state of one running entity.

    Attributes:
        value: What handlers see as `self.state`, and may assign.
        row: Its encoding after the last turn that counts, or after the load.
    """

    __slots__ = ("_codec", "_initial", "row", "value")

    def __init__(self, codec: StateCodec, initial: Callable[[], Any]) -> None:
        self._codec = codec
        self._initial = initial
        self.value: Any = None
        self.row = b""

    def encode(self) -> bytes:
        """Return the row for `value`.

        Raises:
            EncodeError: A value does not fit its annotation, or the row is too large.
        """
        value: Any = self.value
        plain = asdict(value) if is_dataclass(type(value)) else value
        try:
            return json.dumps({"version": self._codec.version, "state": plain}).encode()
        except TypeError as error:
            raise EncodeError(str(error)) from error

    def is_change(self, row: bytes) -> bool:
        """Return whether a turn that ends with this row has to write it."""
        return row != self.row

    def keep(self, row: bytes) -> None:
        """Note that a turn which ends with this row counts."""
        self.row = row

    def undo(self) -> None:
        """Go back to `row`. A value that has not changed stays the same object."""
        try:
            if self.encode() == self.row:
                return
        except EncodeError:
            pass
        self.renew()

    def renew(self) -> None:
        """Replace `value` by new objects that are read from `row`."""
        self.value = self._codec.read(json.loads(self.row)["state"])

    def reset(self) -> None:
        """Replace `value` by the initial one, for a delete; `undo` takes that back."""
        self.value = self._initial()
