"""The schemas of classes that other code converts: pydantic, or `register` with `encode=`.

Nothing guarantees that such code loses nothing, so each value is read back when written.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from clusterkit.annotations import MISSING
from clusterkit.values.classes.class_codecs import Reader
from clusterkit.values.classes.registration import (
    instance_from_parts,
    instance_parts,
    registered_class,
    registered_name,
)
from clusterkit.values.classes.subclasses import as_base
from clusterkit.values.mutable import is_mutable
from clusterkit.values.rows.containers import ANY, Items, Map
from clusterkit.values.rows.flags import flagged_plain_of
from clusterkit.values.rows.json_text import bytes_of
from clusterkit.values.rows.leaves import LEAVES, STR
from clusterkit.values.rows.schema import (
    JSON_TYPES,
    Mismatch,
    ReadContext,
    Schema,
    Unsupported,
    WithParts,
    list_holder,
    redacted,
    shown,
    too_deep,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.values.rows.schema import Unknown

_PREFIX: Final = "$"
_NOT_NONE: Final = JSON_TYPES[1:]
_TYPES_BY_NAME: Final[dict[Any, tuple[type, ...]]] = {
    "string": (str,),
    "integer": (int,),
}


class Converted(Schema):
    """A class whose instances are written as another value, their content.

    Args:
        cls: The class.
        content: The schema of the content.
        take: Returns the content of an instance.
        build: Returns the instance for a content.
        json_types: The JSON types that it writes, if they are fewer than those of `content`.
    """

    def __init__(
        self,
        cls: type,
        content: Schema,
        take: Callable[[Any], Any],
        build: Callable[[Any], Any],
        json_types: tuple[type, ...] = (),
    ) -> None:
        self.name = cls.__name__
        self.types = (cls,)
        self.json_types = json_types
        self._content = content
        self._take = take
        self._build = build

    def finish(self) -> None:
        if not self.json_types:
            self._content.resolved().finish()
            self.json_types = self._content.resolved().json_types

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        listed = len(unknown.parts) if type(unknown) is WithParts else None
        try:
            text = self._content.write(self._take(value), levels, unknown)
            plain = flagged_plain_of(bytes_of(text))
            back = self.read(plain, ReadContext(has_flags=True))
            again = self._content.write(self._take(back), levels, {})
        except Mismatch:
            raise
        except Exception as error:  # noqa: BLE001 - the class may raise anything
            if type(value) not in self.types:
                raise self.mismatch(value) from None
            cause = redacted(error)
            raise Mismatch(f"{self.name} cannot be converted: {cause}") from cause
        if type(back) is not type(value):
            raise self.mismatch(value)
        if again != text or _differ(back, value):
            raise Mismatch(f"this {self.name} would load as another value")
        if listed is not None:
            list_holder(value, unknown, -1 if is_mutable(self.types[0]) else listed)
        return text

    def read(self, plain: Any, context: ReadContext) -> Any:
        if type(plain) in self.types:
            return plain
        if plain is None and type(None) not in self.json_types:
            raise self.mismatch(plain)
        content = self._content.read(plain, context)
        try:
            return self._build(content)
        except Exception as error:  # noqa: BLE001 - the class may raise anything
            raise Mismatch(
                f"{self.name} cannot be built: {type(error).__name__}"
            ) from redacted(error)


def _differ(one: Any, other: Any) -> bool:
    """Return whether the class has an `==` of its own, and the values are not equal."""
    cls: Any = type(one)
    with suppress(Exception):
        return cls.__eq__ is not object.__eq__ and (one == other) is False
    return False


class EncodedSchema(Schema):
    """What an `encode=` returns: any value that a message can have, without annotation.

    A value that JSON lacks is an object with one member, which names its type:
    `{"$tuple": [1, 2]}`.

    Args:
        schema_of: Returns the schema of a registered class.
    """

    def __init__(self, schema_of: Callable[[type], Schema]) -> None:
        self.name = "a type that can be sent"
        self.types = ()
        self.json_types = JSON_TYPES
        self._schema_of = schema_of
        self._list = Items(list, self)
        self._object = Map(dict, STR, self)
        pairs = Map(dict, self, self)
        pairs.finish()
        schemas = [
            *LEAVES.values(),
            pairs,
            *(Items(c, self) for c in (tuple, set, frozenset)),
        ]
        self._by_name = {schema.name: schema for schema in schemas}

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        if registered_name(type(value)) is None:
            value = as_base(value)
        cls = type(value)
        if cls is list:
            return self._list.write(value, levels, unknown)
        if cls is dict:
            if all(type(key) is str and not key.startswith(_PREFIX) for key in value):
                return self._object.write(value, levels, unknown)
        elif cls in JSON_TYPES and (cls is not float or value - value == 0):
            return ANY.write(value, levels, unknown)
        if levels < 1:
            raise too_deep()
        name, schema = cls.__name__, self._by_name.get(cls.__name__)
        if schema is None or cls not in schema.types:
            if (stored_name := registered_name(cls)) is None:
                raise self.mismatch(value)
            name, schema = _PREFIX + stored_name, self._schema_of(cls)
        label = STR.write(_PREFIX + name, levels, unknown)
        return f"{{{label}:{schema.write(value, levels - 1, unknown)}}}"

    def read(self, plain: Any, context: ReadContext) -> Any:
        if type(plain) is list:
            return self._list.read(plain, context)
        if type(plain) is not dict:
            return plain
        label = next(iter(plain), "")
        if not (isinstance(label, str) and label.startswith(_PREFIX)):
            return self._object.read(plain, context)
        cls = registered_class(label[2:]) if label.startswith(_PREFIX, 1) else None
        schema = self._by_name.get(label[1:]) if cls is None else self._schema_of(cls)
        if schema is None:
            raise Mismatch(f"no class is registered as {shown(label.lstrip(_PREFIX))}")
        return schema.read(plain[label], context)


def of_registered(cls: type, content: EncodedSchema) -> Schema | None:
    """Return the schema of a class that is registered with `encode=`, else None."""
    name = registered_name(cls)
    if name is None:
        return None
    reader = Reader(lambda _: MISSING)

    def take(value: Any) -> Any:
        parts = instance_parts(value) if type(value) is cls else None
        if parts is None:
            raise TypeError(type(value))
        return parts[1]

    return Converted(
        cls,
        content,
        take,
        lambda data: instance_from_parts(reader, [name, data]),
        _NOT_NONE,
    )


def of_secret(cls: Any, content: Schema) -> Schema:
    """Return the schema of a secret of pydantic, whose own JSON is a row of stars."""
    return Converted(cls, content, lambda secret: secret.get_secret_value(), cls)


def of_pydantic(cls: type, annotation: Any) -> Schema | None:
    """Return the schema of a class that pydantic can convert, such as `HttpUrl`, else None."""
    if (
        not hasattr(cls, "__get_pydantic_core_schema__")
        or "pydantic" not in sys.modules
    ):
        return None
    try:
        adapter = sys.modules["pydantic"].TypeAdapter(annotation)
    except Exception as error:  # the code of the class may raise anything
        raise Unsupported(f"pydantic cannot convert {cls.__name__}: {error}") from error
    json_types: tuple[type, ...] = _NOT_NONE
    with suppress(Exception):  # not every type has a schema
        json_types = _TYPES_BY_NAME[adapter.json_schema(mode="serialization")["type"]]

    def take(value: Any) -> Any:
        return adapter.dump_python(
            value, mode="json", round_trip=True, warnings="error"
        )

    return Converted(cls, ANY, take, adapter.validate_python, json_types)
