"""Stand-ins for a dataclass or a `TypedDict`, whose annotations can be replaced.

Pydantic would read the annotations of the class itself. It cannot read names for type checkers,
or a `typing.TypedDict` before Python 3.12.
"""

from __future__ import annotations

import dataclasses
from contextlib import suppress
from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import typing_extensions
from pydantic import ConfigDict

from clusterkit.annotations.fields import declared_fields, is_required_key
from clusterkit.annotations.forms import is_typed_dict

if TYPE_CHECKING:
    from pydantic import GetCoreSchemaHandler

CONFIG: Final = ConfigDict(
    arbitrary_types_allowed=True, ser_json_bytes="base64", validate_by_name=True
)
"""The keys of a `TypedDict` are its names, so an optional one would get lost by its alias."""


def stand_in_for(cls: Any) -> Any:
    """Return a class like `cls`. `annotate` completes it, so that a field can name it."""
    members = {
        name: member
        for base in reversed(cls.__mro__)
        for name, member in vars(base).items()
    }
    stand_in = _typed_dict(cls) if is_typed_dict(cls) else _dataclass(cls, members)
    if config := members.get("__pydantic_config__"):
        stand_in.__pydantic_config__ = CONFIG | config
    return stand_in


def annotate(stand_in: Any, types: dict[str, Any]) -> None:
    """Set the types of a stand-in's fields."""
    stand_in.__annotations__ = types
    for name, field in vars(stand_in).get("__dataclass_fields__", {}).items():
        field.type = types[name]


def _typed_dict(cls: Any) -> Any:
    keys = dict.fromkeys(declared_fields(cls), Any)
    make: Any = typing_extensions.TypedDict
    stand_in = make(cls.__name__, keys, total=False)
    stand_in.__required_keys__ = {key for key in keys if is_required_key(cls, key)}
    return stand_in


def _dataclass(cls: Any, members: dict[str, Any]) -> Any:
    body = {
        name: member
        for name, member in members.items()
        if type(member).__module__.startswith("pydantic.") or name == "__post_init__"
    }
    stand_in: Any = type(cls.__name__, (), body)
    stand_in.__dataclass_params__ = cls.__dataclass_params__
    stand_in.__dataclass_fields__ = {
        field.name: _copy_of(field) for field in dataclasses.fields(cls)
    }
    stand_in.__get_pydantic_core_schema__ = partial(_schema_for, cls)
    return stand_in


def _copy_of(field: dataclasses.Field[Any]) -> dataclasses.Field[Any]:
    field = copy(field)
    defaults = field.default, field.default_factory
    if not field.init and all(each is dataclasses.MISSING for each in defaults):
        field.default = None  # or pydantic would leave the field out
    return field


def _schema_for(cls: Any, stand_in: Any, handler: GetCoreSchemaHandler) -> Any:
    """Return the schema of a stand-in, changed to take the instances of the dataclass itself."""
    schema = handler(stand_in)
    # Inside of itself, the class is only a reference to a schema that is not finished.
    with suppress(LookupError):
        found: Any = handler.resolve_ref_schema(schema)
        while found["type"] != "dataclass":  # a validator wraps it
            found = found["schema"]
        found["cls"], found["slots"] = cls, hasattr(cls, "__slots__")
    return schema
