"""The conversions of the types that only the schemas of a state know, such as `Path`.

Their instances travel like those of a registered class, under a name of two words. The
first is the package of a class in `_LIBRARY`, and `class` for one that an annotation names.
So these names clash with no others, and a peer can make no other constructor run.
"""

from __future__ import annotations

import json
import re
from collections import Counter, OrderedDict, deque
from functools import lru_cache
from importlib import import_module
from typing import Any, Final

from clusterkit.annotations.fields import fields_of, is_secret_type
from clusterkit.values.classes.class_codecs import Conversion
from clusterkit.values.rows.containers import ANY
from clusterkit.values.rows.converted import of_pydantic
from clusterkit.values.rows.leaves import leaf_of
from clusterkit.values.rows.objects import object_of
from clusterkit.values.rows.schema import Mismatch, ReadContext, Unsupported
from clusterkit.values.validation import MAX_DEPTH

# ruff: noqa: SLF001 - a schema lends its parts

_LIBRARY: Final = re.compile(
    r"builtins complex|collections (Counter|OrderedDict|deque)|datetime time"
    r"|fractions Fraction|ipaddress IPv[46](Address|Interface|Network)"
    r"|pathlib (Pure)?(Posix|Windows)Path|zoneinfo ZoneInfo"
    r"|pydantic ([A-Z]\w*(Url|Dsn)|NameEmail|Secret(Str|Bytes)?)"
)
"""The names of the classes that need no annotation."""


def library_name(cls: type) -> str | None:
    """Return the name of a class that needs no annotation, else None."""
    name = f"{str(cls.__module__).partition('.')[0]} {cls.__name__}"
    return name if library_class(name) is cls else None


def library_class(name: str) -> Any:
    """Return the class for a result of `library_name`, else None."""
    package, _, cls = name.partition(" ")
    is_known = _LIBRARY.fullmatch(name)
    return getattr(import_module(package), cls, None) if is_known else None


@lru_cache(maxsize=1024)
def conversion_by_schema(cls: Any) -> Conversion | None:  # noqa: PLR0911 - one for each kind
    """Return the conversion of a class, if it has one. Inner values are left to the codec."""
    if cls in (Counter, OrderedDict):
        return Conversion(dict, lambda items, _: cls({**items}))
    if cls is deque:
        return Conversion(lambda d: [[*d], d.maxlen], lambda parts, _: deque(*parts))
    try:
        if (fields := fields_of(cls)) is not None:
            return _of_fields(cls, fields)
        if is_secret_type(cls):
            return Conversion(cls.get_secret_value, lambda content, _: cls(content))
        schema = leaf_of(cls, enum_values=False) or of_pydantic(cls, cls)
    except Unsupported:  # the sender is told to register the class
        return None
    if schema is None:
        return None
    return Conversion(
        lambda value: json.loads(_checked(schema.write, value, MAX_DEPTH, {})),
        lambda content, _: _checked(schema.read, content, ReadContext()),
    )


def _of_fields(cls: type, fields: dict[str, Any]) -> Conversion:
    """Return the conversion of a named tuple or an attrs class."""
    schema = object_of(cls, fields)
    schema.schemas = dict.fromkeys(fields, ANY)

    def take(value: Any) -> dict[str, Any]:
        values = schema._values(value)
        if not isinstance(value, tuple):  # `dump` may drop the attributes of a tuple
            _checked(schema._undeclared, value, values, MAX_DEPTH, {})
        return {name: values[name] for name in fields}

    def build(content: Any, _: object) -> Any:
        known = {name: item for name, item in content.items() if name in fields}
        return _checked(schema.read, known, ReadContext())

    return Conversion(take, build)


def _checked(method: Any, *args: Any) -> Any:
    """Call a method of a schema, whose errors would speak of a state."""
    try:
        return method(*args)
    except Mismatch as error:
        raise ValueError(str(error).removeprefix("state").lstrip(".: ")) from None
