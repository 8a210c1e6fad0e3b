"""Converts replies and events to JSON, for operators' tools.

It is only for display: types are lost, and nothing converts back. Between nodes values
travel in the codec of `wire`, which keeps their types.
"""

from __future__ import annotations

import datetime as dt
import json
import re
from base64 import b64encode
from collections import deque
from dataclasses import fields, is_dataclass
from decimal import Decimal
from enum import Enum
from math import isfinite
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from clusterkit.actors.ref import ActorRef
from clusterkit.core import HashRing
from clusterkit.errors import EncodeError
from clusterkit.text.passwords import HIDDEN
from clusterkit.values.classes.registration import instance_parts
from clusterkit.values.packed import arrays

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.events import Event

MAX_DEPTH: Final = 64
"""Deepest nesting, as for messages. The limit also stops the recursion into a local value
that contains itself."""

# The first row that matches counts. `Enum` comes first: a member may also be text or
# a number.
_SCALARS: Final[tuple[tuple[Any, Callable[[Any], Any]], ...]] = (
    (Enum, lambda value: json_value(value.value)),
    ((type(None), bool, int, str), lambda value: value),
    (float, lambda value: value if isfinite(value) else str(value)),
    ((bytes, bytearray), lambda value: {"base64": b64encode(value).decode()}),
    ((Decimal, UUID, ActorRef), str),
    ((dt.datetime, dt.date, dt.time), lambda value: value.isoformat()),
    (dt.timedelta, dt.timedelta.total_seconds),
)


def json_value(value: Any, room: int = MAX_DEPTH) -> Any:
    """Return `value` as an object that `json.dumps` accepts.

    | type | becomes |
    |---|---|
    | bytes | `{"base64": …}` |
    | tuple, deque, set | a list; that of a set is sorted |
    | date, time, datetime | text, as ISO 8601 |
    | timedelta | its seconds |
    | UUID, Decimal, path, URL, IP address, actor reference | text |
    | dataclass | an object |
    | pydantic model | an object, without private attributes and fields with `exclude=True` or `repr=False` |
    | pydantic's `SecretStr` and other secrets | asterisks, also if their class is registered |
    | another registered class | what its `encode` returns |
    | numpy array | nested lists; times and complex numbers are text, structured items objects |
    | NaN and infinity | text |

        >>> json_value({"at": (b"hi", {3, 1})})
        {'at': [{'base64': 'aGk='}, [1, 3]]}

    Args:
        value: The reply of a handler.
        room: How many levels it may be nested.

    Raises:
        EncodeError: It has a value of another type, or is nested too deeply.
    """
    if hasattr(type(value), "get_secret_value"):
        return HIDDEN
    for kind, shown in _SCALARS:
        if isinstance(value, kind):
            return shown(value)
    if room <= 0:
        raise EncodeError(f"the reply has more than {MAX_DEPTH} levels of nesting")
    return _container(value, room - 1)


def _container(value: Any, room: int) -> Any:
    if isinstance(value, dict):
        return {_key(key): json_value(item, room) for key, item in value.items()}
    if isinstance(value, (list, tuple, deque)):
        return [json_value(item, room) for item in value]
    if isinstance(value, (set, frozenset)):
        return _in_order([json_value(item, room) for item in value])
    if is_dataclass(value) and not isinstance(value, type):
        return {f.name: json_value(getattr(value, f.name), room) for f in fields(value)}
    # pydantic is not imported: only a program that uses it has it.
    if hasattr(type(value), "__pydantic_root_model__"):
        return json_value(_public_content(value), room)
    return json_value(_encoded(value), room)


def _public_content(model: Any) -> Any:
    # Not `model_dump`: a serializer may reveal a secret, and has other forms for scalars.
    shown = {
        name: getattr(model, name)
        for name, field in type(model).model_fields.items()
        if field.repr and not field.exclude and hasattr(model, name)
    }
    if model.__pydantic_root_model__:
        return shown.get("root", HIDDEN)
    extra = model.model_extra or {}
    return shown | {name: extra[name] for name in extra if name not in shown}


def _encoded(value: object) -> Any:
    try:
        parts = instance_parts(value)
    except ValueError as error:
        raise EncodeError(str(error)) from error
    if parts is None and arrays.is_numpy(value):
        return arrays.for_json(value)
    if parts is None:
        kind = type(value).__qualname__
        raise EncodeError(f"the reply has a value of type {kind}, unknown to JSON")
    return parts[1]


def _in_order(items: list[Any]) -> list[Any]:
    try:
        return sorted(items)
    except TypeError:  # mixed types: sort by their JSON, for a stable order
        return sorted(items, key=json.dumps)


def _key(key: object) -> str:
    """Return the key of a map as text, the only type of keys in JSON."""
    shown = json_value(key)
    return shown if isinstance(shown, str) else json.dumps(shown)


def event_json(event: Event, time: dt.datetime) -> dict[str, Any]:
    """Return an event as an object with `event`, `time` and the event's fields.

    A field that is a ring becomes a list of `{"id", "host", "port", "weight"}`.

    Args:
        event: The event. Its name is that of its class, in snake case.
        time: When it was reported.
    """
    name = re.sub(r"(?<!^)(?=[A-Z])", "_", type(event).__name__).lower()
    shown = {"event": name, "time": time.isoformat(timespec="milliseconds")}
    for field in fields(event):
        shown[field.name] = _field_json(getattr(event, field.name))
    return shown


def _field_json(value: object) -> Any:
    if isinstance(value, HashRing):
        weights = value.weights()
        return [{**n.to_json(), "weight": weights[n.id]} for n in value.nodes()]
    try:
        return json_value(value)
    except EncodeError:
        return repr(value)
