"""`ConditionCodec` stores the value of a condition without an annotation, such as a lambda.

A value that is no plain JSON takes a type that the entity's state or logs name. The name of
that type and its place follow the JSON, so a later release may change one of the two.
Any other built-in container is stored item by item.
"""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from clusterkit.errors import DecodeError, EncodeError
from clusterkit.values.rows.containers import Items
from clusterkit.values.rows.leaves import wrote_member
from clusterkit.values.rows.objects import Object
from clusterkit.values.rows.result import MAX_RESULT, SEPARATOR, ResultCodec
from clusterkit.values.rows.row import StateCodec
from clusterkit.values.rows.secrets import inner_schemas

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.values.rows.schema import Schema

    Sources = tuple[tuple[str, StateCodec], ...]

# ruff: noqa: SLF001 - the codecs are of this package

_STANDARD: Final = tuple[datetime, date, time, timedelta, Decimal, UUID, bytes]
"""The types that a condition may return although its state does not name them."""

_CONTAINERS: Final[dict[str, Callable[[list[Any]], Any]]] = {
    **{cls.__name__: cls for cls in (list, tuple, set, frozenset, dict)},
    "dict_keys": lambda keys: dict.fromkeys(keys).keys(),
    "dict_values": lambda values: dict(enumerate(values)).values(),
    "dict_items": lambda pairs: dict(pairs).items(),
}


class ConditionCodec:
    """Adds the types of `sources`, the named codecs of a state and its logs, to plain JSON.

    With `only_enums` it serves the other untyped steps, which take only JSON and members of enums.
    A member whose enum no source names becomes its plain value; with `is_strict` it is refused.
    """

    def __init__(
        self,
        plain: ResultCodec,
        sources: Sources,
        *,
        only_enums: bool = False,
        is_strict: bool = False,
    ) -> None:
        self._plain = plain
        self._sources = sources
        self._only_enums = only_enums
        self._is_strict = is_strict

    def encode(self, value: Any) -> bytes:
        """Return the stored form of a value; raise `EncodeError` if no type fits it."""
        with suppress(EncodeError):
            return _exactly(self._plain, value)
        if self._only_enums:
            self._plain.encode(value)  # raises, unless a member is the only obstacle
        forms = []
        for label, codec in _codecs(self._plain, self._sources).items():
            with suppress(EncodeError):
                forms.append((_exactly(codec, value), *label))
        if not forms and self._is_strict:
            raise EncodeError(
                f"{self._plain._subject} cannot be stored: a member of an enum would lose "
                "its class; use a def with a return annotation that names its type"
            )
        if not forms:
            is_container = not self._only_enums and type(value).__name__ in _CONTAINERS
            if is_container and len(data := self._by_item(value)) <= MAX_RESULT:
                return data
            return self._plain.encode(value)  # its members become plain, or it raises
        # The narrowest type has the shortest JSON, and a shorter name than its unions.
        return SEPARATOR.join(min(forms, key=lambda form: [*map(len, form)]))

    def _by_item(self, value: Any) -> bytes:
        """Return an array, no name, and the container's class with each item's size and type."""
        items = value.items() if type(value) is dict else value
        forms = [self.encode(item).partition(SEPARATOR) for item in items]
        labels = [(len(text), (mark + label).decode()) for text, mark, label in forms]
        layout = json.dumps([type(value).__name__, *labels], separators=(",", ":"))
        array = b"[%s]" % b",".join(form[0] for form in forms)
        return SEPARATOR.join((array, b"", layout.encode()))

    def decode(self, data: bytes) -> Any:
        """Return a stored value; raise `DecodeError` if its type is gone or has changed."""
        if SEPARATOR not in data:
            return self._plain.decode(data)
        name, _, place = data.partition(SEPARATOR)[2].partition(SEPARATOR)
        if not name:
            (container, *labels), items, start = json.loads(place), [], 1
            for size, suffix in labels:
                items.append(self.decode(data[start : start + size] + suffix.encode()))
                start += size + 1
            return _CONTAINERS[container](items)
        codecs = _codecs(self._plain, self._sources)
        label = max(codecs, key=lambda one: (one[0] == name, one[1] == place))
        if label[0] != name and label[1] != place:
            raise DecodeError(
                f"the state no longer names {name.decode(errors='replace')}, the type of "
                "the stored result; use a def with a return annotation"
            )
        return codecs[label].decode(data)


def _exactly(codec: ResultCodec, value: Any) -> bytes:
    """Encode a value, or raise `EncodeError` if a member of an enum would become plain."""
    outer = wrote_member.set(False)
    try:
        data = codec.encode(value)
        if wrote_member.get():
            raise EncodeError("a member of an enum would lose its class")
        return data
    finally:
        wrote_member.reset(outer)


@lru_cache(maxsize=256)
def _codecs(
    plain: ResultCodec, sources: Sources
) -> dict[tuple[bytes, bytes], ResultCodec]:
    """Return a codec for each type and for a list of it, by its name and its first place."""
    places: dict[Schema, str] = {}
    sources += (("(standard)", StateCodec(_STANDARD, plain._owner)),)
    waiting = [(place, codec._schema) for place, codec in sources]
    for place, each in waiting:  # the list grows meanwhile
        if (schema := each.resolved()) not in places:
            places[schema] = place
            parts = (
                schema.schemas.items()
                if isinstance(schema, Object)
                else enumerate(inner_schemas(schema))
            )
            waiting += [(f"{place}.{key}", part) for key, part in parts]
    places |= {Items(list, schema): f"[{place}]" for schema, place in places.items()}
    codecs = {}
    for schema, place in places.items():
        codec = ResultCodec(Any, plain._owner, is_secret=plain.has_secrets)
        codec._schema = schema
        codecs[_name(schema).encode(), place.encode()] = codec
    return codecs


def _name(schema: Schema, levels: int = 4) -> str:
    """Return the name of a type with its arguments. An alias may nest without an end."""
    schema = schema.resolved()
    parts = [] if isinstance(schema, Object) or not levels else inner_schemas(schema)
    arguments = ",".join(_name(part, levels - 1) for part in parts)
    return f"{schema.name}[{arguments}]" if parts else schema.name
