"""`StateCodec` loads the states of one class; `EntityState` is that of one running entity.

A row is `{"version":2,"state":…}`. Any other row is what `dump` has stored, in msgpack,
and has version 0. A load migrates in memory only, so a rollback still reads the row.
"""

from __future__ import annotations

import re
from contextlib import nullcontext, suppress
from enum import Enum
from functools import cached_property
from types import NoneType
from typing import TYPE_CHECKING, Any, Final

from clusterkit.annotations.search import types_in
from clusterkit.errors import ConfigError, DecodeError, EncodeError, NewerState
from clusterkit.errors.cluster_error import hierarchy
from clusterkit.errors.refused_input import SIZE, limit_of, past_limit
from clusterkit.values.changes.replacements import in_lists, parts_of, pass_on
from clusterkit.values.changes.row_renames import RowRenames
from clusterkit.values.rows.builder import annotation_in, schema_of
from clusterkit.values.rows.flags import flagged_plain_of, has_flags, migrated
from clusterkit.values.rows.grafts import grafted
from clusterkit.values.rows.index import Index, indexes_of
from clusterkit.values.rows.json_text import bytes_of
from clusterkit.values.rows.objects import Object
from clusterkit.values.rows.schema import (
    Mismatch,
    ReadContext,
    RedactedError,
    Unsupported,
    WithParts,
    errors_without_values,
    redacted,
)
from clusterkit.values.rows.secrets import has_secrets, schemas_in
from clusterkit.values.rows.unions import Union, has_tag
from clusterkit.values.validation import MAX_DEPTH, Undecodable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from clusterkit.values.changes.replacements import Parts
    from clusterkit.values.rows.grafts import Verdicts
    from clusterkit.values.rows.schema import Retired, Schema, Unknown, UnknownFields
    from clusterkit.wire.codec import Codec

MAX_ROW: Final = 16 * 1024 * 1024
"""Bytes to which a row may grow. Every turn encodes all of it, and the node waits."""

_VERSION: Final = re.compile(rb'\{"version":(\d{1,9}),')


class StateCodec:
    """Loads the states of one class of stateful or durable entities.

    Args:
        annotation: The `S` of `DurableEntity[S]`.
        owner: The class of the entity. Errors name it, and text in `annotation` is looked
            up in its module.
        version: The version that it writes; 1 or more.
        migrate: Converts plain data of a version to the next version.
        is_secret: Whether all of the state is secret, whatever its annotation says.

    Attributes:
        indexes: The indexes that the class declares; `declare_indexes` sets them.
    """

    def __init__(
        self,
        annotation: Any,
        owner: type,
        version: int = 1,
        migrate: Callable[[Any, int], Any] | None = None,
        *,
        is_secret: bool = False,
    ) -> None:
        self._is_secret = is_secret
        self.version = version
        self.indexes: tuple[Index, ...] = ()
        self._annotation = annotation
        self._owner = owner
        self.migrate = migrate
        self._prefix = f'{{"version":{version},"state":'

    @cached_property
    def _schema(self) -> Schema:
        return schema_of(self._annotation, self._owner)

    @cached_property
    def has_secrets(self) -> bool:
        """Whether any part of a state is secret."""
        return self._is_secret or has_secrets(self._schema)

    def resolved_annotation(self) -> Any:
        """Return the annotation, with the text in it evaluated."""
        return annotation_in(self._owner, self._annotation)

    @property
    def _subject(self) -> str:
        return f"the state of {self._owner.__name__}"

    def check(self, *, is_early: bool = False) -> bool:
        """Raise `ConfigError` if a state cannot have this annotation.

        Args:
            is_early: Whether classes may still be undefined, or not registered yet.

        Returns:
            False if it is too early to tell.
        """
        try:
            _ = self._schema
        except Unsupported as error:
            if is_early and error.is_temporary:
                return False
            where = f"{error.field}: " if error.field else ""
            raise ConfigError(
                f"{self._subject} cannot be stored: {where}{error}"
            ) from None
        return True

    def declare_indexes(self, declared: object) -> None:
        """Take the class keyword `index`; raise `ConfigError` if it does not fit."""
        self.indexes = indexes_of(declared, self._schema, self._owner.__name__)

    def check_initial(self) -> None:
        """Raise `ConfigError` if `initial` has no value to return."""
        schema = self._schema
        if NoneType in schema.types:
            return
        if isinstance(schema, Object) and schema.required:
            problem = f"{schema.name}.{schema.required[0]} has no default"
        elif isinstance(schema, Union):
            problem = "it may be of several types"
        else:
            return
        raise ConfigError(
            f"{self._owner.__name__} has no state for a new key, because {problem}; "
            f"define initial(self), or declare the state as {schema.name} | None"
        )

    def classes(self) -> list[type]:
        """Return the classes with fields in a state, at any depth."""
        return [f.types[0] for f in schemas_in(self._schema) if isinstance(f, Object)]

    def enums(self) -> list[type[Enum]]:
        """Return the enums in a state at any depth, also in the subclasses of a tagged class."""
        schemas = schemas_in(self._schema)
        named = [cls for schema in schemas for cls in schema.types]
        for schema in filter(has_tag, schemas):
            named += hierarchy(schema.types[0])
        # No schema names the enums in a secret, or in a model with `use_enum_values`.
        found = types_in([self.resolved_annotation(), *named])
        enums = (cls for cls in found if issubclass(cls, Enum))
        return sorted(enums, key=lambda cls: cls.__qualname__)

    def defaults(self) -> dict[type, dict[str, str]]:
        """Return `Object.defaults` for each of the `classes`."""
        found = schemas_in(self._schema)
        return {f.types[0]: f.defaults() for f in found if isinstance(f, Object)}

    @cached_property
    def _unions(self) -> list[Union]:
        return [each for each in schemas_in(self._schema) if isinstance(each, Union)]

    def names_class(self, cls: type) -> bool:
        """Return whether a row has `$class` for the instances of a class."""
        return any(union.names_class(cls) for union in self._unions)

    def initial(self) -> Any:
        """Return `S()`, or None for `S | None`."""
        types = self._schema.types
        return None if NoneType in types else types[0]()

    def load(
        self,
        row: bytes | None,
        codec: Codec,
        initial: Callable[[], Any] | None = None,
        *,
        retired: Retired | None = None,
    ) -> EntityState:
        """Return the state that a row has.

        Args:
            row: The column `value`; None without a row, and for a tombstone.
            codec: Decodes what `dump` has stored.
            initial: Takes the place of `StateCodec.initial`.
            retired: The fields that are known to be removed, and so not renamed.

        Raises:
            NewerState: The row has a higher version.
            DecodeError: The row does not fit the class, or `migrate` has failed.
            EncodeError: The initial value does not fit its annotation.
        """
        initial = initial or self.initial
        with errors_without_values() if self.has_secrets else nullcontext():
            state, ran_user_code = self._load(row, codec, initial, retired)
        if ran_user_code:
            _save_if_random(state, self._load(row, codec, initial, retired)[0])
            state.renew()  # the application may have returned an object that it shares
        return state

    def load_value(self, row: bytes, codec: Codec, retired: Retired) -> Any:
        """Return the `value` of `load`, for a reader that stores nothing; it raises alike."""
        with errors_without_values() if self.has_secrets else nullcontext():
            state, ran_user_code = self._load(
                row, codec, self.initial, retired, needs_row=False
            )
        if ran_user_code:
            state.renew()
        return state.value

    def write(self, value: Any, unknown: Unknown) -> bytes:
        """Return the row for a value.

        Raises:
            EncodeError: The value does not fit its annotation.
        """
        try:
            text = self._schema.write(value, MAX_DEPTH, unknown)
        except (Mismatch, Unsupported) as error:
            refusal = past_limit(EncodeError(str(error)), limit_of(error))
            raise refusal from error.__cause__
        return bytes_of(f"{self._prefix}{text}}}")

    def read(
        self, plain: Any, *, has_flags: bool = False, retired: Retired | None = None
    ) -> tuple[Any, ReadContext]:
        """Return the value for plain data of this version, and the context of the read."""
        context = ReadContext(has_flags=has_flags, retired=retired)
        return self._schema.read(plain, context), context

    def read_row(self, row: bytes, retired: Retired | None) -> tuple[Any, ReadContext]:
        """Return the migrated data of a JSON row that loads, and the context of its read."""
        version, plain = parse_json_row(row, self._subject)
        plain = self._migrated(plain, version, has_flags=has_flags(row))
        return plain, self.read(plain, has_flags=has_flags(row), retired=retired)[1]

    def read_older(self, plain: Any, version: int) -> Any:
        """Return the value for the plain data of a state that an older release has sent.

        Raises:
            DecodeError: `migrate` has failed, or its result does not fit the class.
        """
        plain = self._migrated(plain, version, has_flags=True)
        try:
            return self.read(plain, has_flags=True)[0]
        except Exception as error:  # noqa: BLE001 - also that of a default's factory
            cause = redacted(error)
            raise self._unreadable(version, cause, "a state") from cause

    def _load(
        self,
        row: bytes | None,
        codec: Codec,
        initial: Callable[[], Any],
        retired: Retired | None,
        *,
        needs_row: bool = True,
    ) -> tuple[EntityState, bool]:
        """Return a state, and whether the application's code has made a part of it.

        Without `needs_row`, it encodes the value only to check such a part.
        """
        if row is None:
            return EntityState(self, initial(), {}), True
        version, plain = parse_row(row, codec)
        self._refuse_newer(version)
        plain = self._migrated(plain, version, has_flags=version > 0 and has_flags(row))
        try:
            value, context = self.read(plain, has_flags=has_flags(row), retired=retired)
            ran_user_code = context.has_defaults or version < self.version
            known = None if needs_row or ran_user_code else row
            state = EntityState(self, value, context.unknown, known)
        except Exception as error:  # noqa: BLE001 - also that of a default's factory
            cause = error if isinstance(error, EncodeError) else redacted(error)
            raise self._unreadable(version, cause) from cause
        return state, ran_user_code

    def _refuse_newer(self, version: int) -> None:
        if version > self.version:
            raise self.newer(version, "deploy the newer release here")

    def newer(self, version: int, remedy: str) -> NewerState:
        """Return the error for a row of a higher version."""
        return NewerState(
            f"the stored state has version {version}, and {self._owner.__name__} on "
            f"this host has version {self.version}; {remedy}"
        )

    def _migrated(self, plain: Any, version: int, *, has_flags: bool) -> Any:
        if self.migrate is None or (plain is None and NoneType in self._schema.types):
            return plain
        for current in range(version, self.version):
            call = self._migrate_call(current)
            try:
                new = (
                    migrated(plain, self.migrate, current)
                    if has_flags
                    else self.migrate(plain, current)
                )
            except Exception as error:  # noqa: BLE001 - raised again, perhaps redacted
                cause = redacted(error)
                raise DecodeError(f"{call} raised {_text(cause)}") from cause
            # For `S | None`, a forgotten `return` would erase the state.
            if new is None and plain is not None:
                raise DecodeError(
                    f"{call} returned None; return the data for each version"
                )
            plain = new
        return plain

    def _migrate_call(self, version: int) -> str:
        return f"{self._owner.__name__}.migrate(old, {version})"

    def _unreadable(
        self, version: int, error: Exception, what: str = "its stored state"
    ) -> DecodeError:
        remedy = "raise version=, and convert it in migrate"
        if version < self.version:
            remedy = "convert it in migrate"
        return DecodeError(
            f"{self._owner.__name__} cannot read {what} of version {version}: "
            f"{_text(error)}; {remedy}"
        )


def version_of(row: bytes | None) -> int:
    """Return the version of the class that wrote a row; 0 if the row has none."""
    found = _VERSION.match(row or b"")
    return int(found[1]) if found else 0


def parse_row(row: bytes, codec: Codec) -> tuple[int, Any]:
    """Return the version and the plain data of a row."""
    if not row.startswith(b"{") or len(row) == 1:  # in msgpack, `{` alone is 123
        value = codec.decode_stored(row, renames := RowRenames(codec.reader))
        renames.refuse("what dump has stored")
        if isinstance(value, Undecodable):
            raise DecodeError(f"what dump has stored cannot be decoded: {value.reason}")
        return 0, value
    return parse_json_row(row, "the stored state")


def parse_json_row(row: bytes, what: str) -> tuple[int, Any]:
    """Return the version and the plain data of a row in JSON; errors call it `what`."""
    try:
        plain = flagged_plain_of(row)
    except (ValueError, RecursionError) as error:
        raise DecodeError(f"{what} is damaged: {error}") from None
    version = plain.get("version") if isinstance(plain, dict) else None
    if type(version) is not int or version < 1 or "state" not in plain:
        raise DecodeError(f'{what} is damaged: it needs "version" and "state"')
    return version, plain["state"]


def _save_if_random(state: EntityState, again: EntityState) -> None:
    """Have the next turn save the state if two loads differ, as with a random default."""
    state.is_unsaved = state.row != again.row


def _text(error: Exception) -> str:
    is_ours = isinstance(error, Mismatch | EncodeError | RedactedError)
    return str(error) if is_ours else f"{type(error).__name__}: {error}"


class EntityState:
    """The state of one running entity.

    Attributes:
        value: What handlers see as `self.state`, and may assign.
        row: Its encoding after the last successful turn, or after the load.
        is_unsaved: Whether the next turn has to write `row`, even without a change.
        lost: The unknown fields that `encode` has found lost; see `pass_on`.
        attached: The parts that the entity's attributes hold; see `entities.shared_parts`.
        given: The parts that have come as arguments, while the node may still hold those.
        lent: The parts that the entity's running code holds.
    """

    __slots__ = (
        "_codec",
        "_parts",
        "_unknown",
        "attached",
        "given",
        "is_unsaved",
        "lent",
        "lost",
        "row",
        "value",
    )

    _parts: Parts | None
    lost: Sequence[UnknownFields]
    attached: Sequence[Any]
    given: Sequence[Any]
    lent: Sequence[Any]

    def __init__(
        self, codec: StateCodec, value: Any, unknown: Unknown, row: bytes | None = None
    ) -> None:
        self._codec = codec
        self.attached = self.given = self.lent = ()
        self._take(value, unknown)
        self.row = row or codec.write(value, unknown)
        self.is_unsaved = False

    def encode(self, parts: list[Any] | None = None) -> bytes:
        """Return the row for `value`, and add the mutable data in it to `parts`.

        Raises:
            EncodeError: A value does not fit its annotation, or the row is too large.
        """
        if self._parts is not None:
            before, self._parts = self._parts, parts_of(self.value)
            self.lost = [*self.lost, *pass_on(self._unknown, before, self._parts)]
        unknown = self._unknown
        if parts is not None:
            unknown = WithParts(unknown)
            unknown.parts = parts
        row = self._codec.write(self.value, unknown)
        # A row that a migration has taken beyond the limit can still be read, and shrink.
        if len(row) > MAX_ROW and len(row) > len(self.row):
            error = EncodeError(
                f"the state would have {len(row):,} bytes, and the limit is {MAX_ROW:,}; "
                "spread it over several keys, or keep a part in a table"
            )
            raise past_limit(error, SIZE)
        return row

    def unknown_in_lists(self) -> list[UnknownFields]:
        """Return the unknown fields that a turn could lose by replacing an item of a list."""
        return in_lists(self._unknown, self._parts) if self._parts else []

    def is_change(self, row: bytes) -> bool:
        """Return whether a turn that ends with this row has to write it."""
        return self.is_unsaved or row != self.row

    def keep(self, row: bytes) -> None:
        """Accept the row of a successful turn. `undo` goes back to this row from now on."""
        self.row = row
        self.is_unsaved = False

    def undo(self, parts: list[Any] | None = None) -> bool:
        """Go back to `row`; return whether `value` is new.

        A value that has not changed stays the same object. `parts` is as for `encode`.
        """
        with suppress(Exception):  # a value that cannot be encoded has changed
            if self.encode(parts) == self.row:
                return False
        self.renew()
        return True

    def renew(self) -> None:
        """Replace `value` by new objects that are read from `row`."""
        self._take(*self._read(self.row))
        self.attached = self.given = self.lent = ()

    def renew_except(self, stays: Verdicts) -> None:
        """Read `value` anew from `row`, but keep some of its parts; see `grafts`."""
        fresh, unknown = self._read(self.row)
        self._take(grafted(stays, unknown, self.value, fresh), unknown)

    def bookkeeping(self) -> list[Any]:
        """Return the tables in which this object refers to parts of `value`."""
        return [self._unknown, self._parts] if self._unknown else []

    def forget_unknown(self) -> None:
        """Leave the fields that the class lacks out of later rows."""
        self._take(self.value, {})

    def reset(self, initial: Callable[[], Any] | None = None) -> None:
        """Replace `value` by the initial state. `undo` reverts that."""
        row = self._codec.write((initial or self._codec.initial)(), {})
        self._take(*self._read(row))

    def _read(self, row: bytes) -> tuple[Any, Unknown]:
        plain = flagged_plain_of(row)["state"]
        value, context = self._codec.read(plain, has_flags=has_flags(row))
        return value, context.unknown

    def _take(self, value: Any, unknown: Unknown) -> None:
        self.value = value
        self._unknown = unknown or _NO_FIELDS
        self._parts = parts_of(value) if unknown else None
        self.lost = ()


_NO_FIELDS: Final[Unknown] = {}
"""Shared by all states without unknown fields, for memory."""
