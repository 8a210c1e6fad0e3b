"""Finds the secrets in the plain data of a state. Only its annotations tell them apart."""

from __future__ import annotations

from contextlib import suppress
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any

from clusterkit.annotations.fields import is_secret_type, unshown_fields
from clusterkit.values.classes.registration import registered_class
from clusterkit.values.rows.containers import ANY, Deque, FixedTuple, Items, Map
from clusterkit.values.rows.converted import Converted, EncodedSchema
from clusterkit.values.rows.leaves import INT
from clusterkit.values.rows.objects import Object, RootModel
from clusterkit.values.rows.schema import Mismatch, Unsupported
from clusterkit.values.rows.unions import CLASS, Union, _Tagged, has_tag

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.values.rows.schema import Schema

Path = tuple[str | int, ...]
"""The keys and indexes that lead from a state to one of its values."""

# ruff: noqa: SLF001 - the schemas are of this package


def secret_paths(schema: Schema | None, plain: Any) -> Iterator[Path]:
    """Yield the path of each secret in plain data, which need not fit its schema.

    If the schema has a secret anywhere, each value that it does not declare counts as one:
    its field may have been renamed. Without a schema, every value counts as a secret.
    """
    hide_rest = schema is None or has_secrets(schema)
    if schema is None or hide_rest or any(map(_is_open, schemas_in(schema))):
        yield from _search(schema, plain, hide_rest=hide_rest)


def _is_open(schema: Schema) -> bool:
    """Return whether its values may be of classes that no annotation names."""
    return isinstance(schema, Converted) or has_tag(schema)


def _search(schema: Schema | None, plain: Any, *, hide_rest: bool) -> Iterator[Path]:
    unshown = cache(unshown_fields)
    waiting: list[tuple[Schema | None, Any, Path]] = [(schema, plain, ())]
    while waiting:
        schema, plain, path = waiting.pop()
        if plain is None:
            continue
        schema = schema and _fitting(schema, plain)
        if schema is not None and _is_secret(schema):
            yield path
        elif type(plain) not in (dict, list):
            if schema is None and hide_rest:
                yield path
        elif schema is not ANY:
            hidden = unshown(schema._cls) if isinstance(schema, Object) else ()
            for key in plain if type(plain) is dict else range(len(plain)):
                if key not in hidden:
                    inner = schema and _schema_at(schema, plain, key)
                    waiting.append((inner, plain[key], (*path, key)))
                elif plain[key] is not None:
                    yield (*path, key)


@lru_cache(maxsize=1024)
def _is_secret(schema: Schema) -> bool:
    if isinstance(schema, Map):  # the keys of a JSON object cannot be masked one by one
        return not schema._has_pairs and has_secrets(schema._key)
    if isinstance(schema, RootModel) and unshown_fields(schema._cls):
        return True
    return any(map(is_secret_type, schema.types)) and not isinstance(schema, Union)


def has_secrets(schema: Schema) -> bool:
    """Return whether a schema declares a secret anywhere."""
    return any(
        any(map(is_secret_type, each.types))
        or (isinstance(each, Object) and unshown_fields(each._cls))
        for each in schemas_in(schema)
    )


def hidden_fields(schema: Schema) -> set[str]:
    """Return the names of the top fields that any class of a state hides."""
    classes = (each._cls for each in schema.choices() if isinstance(each, Object))
    return {name for cls in classes for name in unshown_fields(cls)}


def schemas_in(schema: Schema) -> list[Schema]:
    """Return a schema and all schemas in it, except in what other code converts."""
    schemas = [schema.resolved()]
    for each in schemas:  # the list grows meanwhile
        schemas += {inner.resolved() for inner in inner_schemas(each)}.difference(
            schemas
        )
    return schemas


def inner_schemas(schema: Schema) -> list[Schema]:
    """Return the schemas that are directly in a schema."""
    match schema:
        case Object():
            return [*schema.schemas.values(), schema.extra or ANY]
        case Items():
            return [schema._item]
        case FixedTuple():
            return list(schema._items)
        case Map():
            return [schema._key, schema._item]
        case Union():
            return schema.choices()
    return []


def _fitting(schema: Schema, plain: Any) -> Schema | None:
    """Return the schema that would read plain data, without wrappers; None if none does."""
    schema = schema.resolved()
    inner: Schema | None = None
    if isinstance(schema, Union):
        if schema._constants.has(plain):
            return ANY
        inner = schema._member(plain)
    elif isinstance(schema, _Tagged):
        with suppress(Mismatch, Unsupported):
            inner = schema._member(plain)
    elif _is_secret(schema):
        return schema
    elif isinstance(schema, RootModel):
        inner = schema.schemas["root"]
    elif isinstance(schema, Converted):
        inner = schema._content
    elif type(plain) in schema.json_types:
        return schema
    return inner and _fitting(inner, plain)


def _schema_at(schema: Schema, plain: Any, key: Any) -> Schema | None:  # noqa: PLR0911 - a table
    """Return the schema of `plain[key]`; None if nothing declares it."""
    match schema:
        case Object():
            return ANY if key == CLASS else schema.schemas.get(key, schema.extra)
        case Deque() if type(plain) is dict:
            return {"items": schema, "maxlen": INT}.get(key)
        case Items():
            return schema._item
        case FixedTuple() if len(plain) == len(schema._items):
            return schema._items[int(key)]
        case Map():
            item = schema._item
            return FixedTuple(schema._key, item) if schema._has_pairs else item
        case EncodedSchema():
            names_class = type(key) is str and key.startswith("$$")
            if names_class and (cls := registered_class(key[2:])) is not None:
                with suppress(Unsupported):
                    return schema._schema_of(cls)
            return None if names_class else schema
    return None
