"""`Index`: the fields by which `find` looks up states, and their sort order as bytes.

Each row has a sort key in an index, its *position*: the code of each field, and then the
entity's key. A field's *code* is a letter for the type, the value, and NUL. So the rows with
equal leading fields are one range of bytes, sorted by the other fields. `store.search.indexes`
computes the same codes in SQL.
"""

from __future__ import annotations

import json
from datetime import date, datetime, time
from enum import Flag
from types import NoneType
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from uuid import UUID

from clusterkit.errors import ConfigError
from clusterkit.values.rows.builder import schema_of
from clusterkit.values.rows.json_text import bytes_of
from clusterkit.values.rows.leaves import NONE, Constants
from clusterkit.values.rows.objects import Object, RootModel
from clusterkit.values.rows.schema import Unsupported
from clusterkit.values.rows.unions import Union

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.values.rows.schema import Schema

MAX_FIELDS: Final = 4
TEXT_WIDTH: Final = 400
"""The most fields of an index, and how many bytes of a text are indexed. With the longest key
they fit into PostgreSQL's 2,704 bytes for an entry. A longer entry would fail the save."""

NO_STATE: Final = b"0\0"
"""The code of each field if the state is None."""

LACKING: Final = b"1\0"
"""The code of a field that a row lacks, or that has no value which an index can hold."""

FIRST_CODE: Final = b"a"
"""The codes of all values are at least this."""

ABOVE_ALL: Final = b"\xff"
"""No code and no key begins with this."""

_ABOVE_NONE: Final = b"b"
_MOMENT_WIDTH: Final = len("2026-07-01T10:00:00.000000Z")  # without the zone
_TYPES: Final = (str, int, bool, UUID, datetime, date, time)
_LIMIT: Final = 2**63


class IndexField(NamedTuple):
    """One field of an index.

    Attributes:
        name: Its name in the state.
        schema: Writes and reads its values.
        width: How many bytes of a text are indexed.
    """

    name: str
    schema: Schema
    width: int

    def code(self, value: Any) -> bytes:
        """Return the code of a value. Texts with equal first `width` bytes share one.

        Raises:
            Mismatch: The field cannot have this value.
        """
        return self.stored_code(json.loads(bytes_of(self.schema.write(value, 1, {}))))

    def stored_code(self, plain: Any) -> bytes:
        """Return the code of the JSON in a row, which may have another type than the field."""
        if plain is None or type(plain) is bool:
            return {None: b"a\0", False: b"b\0", True: b"c\0"}[plain]
        if type(plain) is str:
            return b"t%b\0" % plain.encode()[: self.width]
        if type(plain) is not int:
            return LACKING
        if not -_LIMIT <= plain < _LIMIT:
            return b"d\0" if plain < 0 else b"g\0"
        return b"e%019d\0" % (plain + _LIMIT) if plain < 0 else b"f%019d\0" % plain

    def range(self, at_least: Any, below: Any) -> tuple[bytes, bytes]:
        """Return two codes between which all values within these bounds sort.

        A bound that is None is open. The value None is in no range.

        Raises:
            Mismatch: The field cannot have a bound as its value.
        """
        low = self.code(at_least) if at_least is not None else _ABOVE_NONE
        high = self.code(below) if below is not None else ABOVE_ALL
        # Long texts and huge numbers share their code with values below them.
        is_shared = high in (b"d\0", b"g\0") or len(high) > TEXT_WIDTH
        return low, high + ABOVE_ALL if is_shared else high


class Index(NamedTuple):
    """One item of the class keyword `index`."""

    fields: tuple[IndexField, ...]

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the fields."""
        return tuple(field.name for field in self.fields)

    def prefix(self, values: Sequence[Any]) -> bytes:
        """Return the prefix of all positions whose leading fields have these values.

        Raises:
            Mismatch: A field cannot have its value.
        """
        return b"".join(map(IndexField.code, self.fields, values))


def indexes_of(declared: object, state: Schema, owner: str) -> tuple[Index, ...]:
    """Return the indexes that the class `owner` declares for its state.

    Raises:
        ConfigError: The keyword has a mistake, or a field cannot be in an index.
    """
    if not isinstance(declared, list) or not all(map(_is_item, declared)):
        raise ConfigError(
            f"the index of {owner} must be a list of fields or of tuples of fields, as in "
            f'index=["user", ("status", "placed")], not {declared!r:.100}'
        )
    items = [(item,) if isinstance(item, str) else tuple(item) for item in declared]
    for names in items:
        if not len(set(names)) == len(names) <= MAX_FIELDS:
            raise ConfigError(
                f"an index of {owner} can have up to {MAX_FIELDS} different fields, not "
                f"{names!r:.100}"
            )
    refusal = f"{owner} cannot have an index on"
    return tuple(
        Index(tuple(index_field(n, state, f"{refusal} {n!r:.100}") for n in names))
        for names in dict.fromkeys(items)
    )


def _is_item(item: object) -> bool:
    names = item if isinstance(item, tuple | list) else [item]
    return bool(names) and all(isinstance(name, str) for name in names)


def index_field(name: str, state: Schema, refusal: str) -> IndexField:
    """Return a field of a state, as an index holds it.

    Raises:
        ConfigError: The state lacks it, or no index can hold it. `refusal` begins the text.
    """
    schemas = [
        _schema_in(member, name, refusal)
        for member in state.choices()
        if member is not NONE
    ]
    if not schemas:
        raise ConfigError(f"{refusal}: its state has no fields")
    if not all(_is_ordered(choice) for each in schemas for choice in each.choices()):
        raise ConfigError(
            f"{refusal}: it is {schemas[0].name}; an index takes str, int, bool, enums, "
            "literals, UUID, datetime, date and time, and each of them | None"
        )
    schema = schemas[0]
    if any(other is not schema for other in schemas):
        schema = Union(*schemas, schema_of=lambda cls: schema_of(cls, cls))
        try:
            schema.finish()
        except Unsupported:
            raise ConfigError(f"{refusal}: give it one type in all classes") from None
    is_moment = set(schema.types) - {NoneType} == {datetime}
    return IndexField(name, schema, _MOMENT_WIDTH if is_moment else TEXT_WIDTH)


def _schema_in(member: Schema, name: str, refusal: str) -> Schema:
    if not isinstance(member, Object) or isinstance(member, RootModel):
        raise ConfigError(f"{refusal}: {member.name} is no class with fields")
    if name not in member.schemas:
        raise ConfigError(
            f"{refusal}: {member.name} has no such field; it has "
            f"{', '.join(member.schemas) or 'none'}"
        )
    if name in member.optional:
        raise ConfigError(f"{refusal}: a {member.name} may lack it; make it required")
    if not name.isidentifier():
        raise ConfigError(f"{refusal}: the name must be an identifier")
    return member.schemas[name].resolved()


def _is_ordered(schema: Schema) -> bool:
    """Return whether the JSON of a schema sorts as its values do, or as an enum's values."""
    if isinstance(schema, Constants):
        return float not in schema.json_types
    return bool(schema.types) and all(
        cls in _TYPES or issubclass(cls, Flag) for cls in schema.types
    )
