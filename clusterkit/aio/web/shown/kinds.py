"""Tells what kinds of types an annotation has, and whether a value has fields."""

from __future__ import annotations

import sys
import typing
from collections import deque
from collections.abc import Iterable, Mapping
from enum import Enum
from inspect import Signature
from types import UnionType
from typing import Annotated, Any, Final, Literal, TypeVar, get_args, get_origin

from clusterkit.annotations.evaluation import imported, is_alias
from clusterkit.annotations.fields import declared_fields, field_types, is_model
from clusterkit.annotations.forms import filled, meaning_of
from clusterkit.values.mutable import LEAVES
from clusterkit.values.packed import arrays

COLLECTIONS: Final = (list, tuple, set, frozenset, deque)

UNIONS: Final = (typing.Union, UnionType)

_MOST_PARTS: Final = 10_000
"""Ends the search in a generic class that nests its own argument ever deeper."""


def class_of(annotation: Any) -> Any:
    """Return a type without its arguments."""
    return get_origin(annotation) or annotation


def identity_of(annotation: Any) -> tuple[int, str]:
    """Return a key for a type, whose arguments may have no hash."""
    return id(class_of(annotation)), str(annotation)


def is_open(cls: Any) -> bool:
    """Return whether a type allows any value. A missing annotation does, too."""
    return cls in (Any, object, Signature.empty) or getattr(cls, "_is_protocol", False)


def has_fields(cls: Any) -> bool:
    """Return whether a class has fields. A model may have some that it does not declare."""
    is_candidate = isinstance(cls, type) and not issubclass(cls, Enum)
    return is_candidate and (bool(declared_fields(cls)) or is_model(cls))


def is_of_pydantic(cls: Any) -> bool:
    """Return whether a class is a model, or a dataclass of pydantic."""
    return hasattr(cls, "__pydantic_fields__")


def is_standard(cls: Any) -> bool:
    """Return whether a class is one of the standard library, and has no fields."""
    package = cls.__module__.partition(".")[0]
    return package in sys.stdlib_module_names and not has_fields(cls)


def is_container(cls: Any) -> bool:
    """Return whether the instances of a class hold other values, and have no fields."""
    is_iterable = isinstance(cls, type) and issubclass(cls, Iterable)
    return is_iterable and not (issubclass(cls, str | bytes | Enum) or has_fields(cls))


def is_map(cls: Any) -> bool:
    """Return whether a class is a mapping with any keys, unlike a `TypedDict`."""
    return is_container(cls) and issubclass(cls, Mapping)


def is_plain(annotation: Any) -> bool:
    """Return whether an annotation has only standard types and enums, and leaves nothing open."""
    cls, arguments = class_of(annotation), get_args(annotation)
    if cls is Literal or annotation is ...:
        return True
    if cls in UNIONS:
        return all(map(is_plain, arguments))
    if cls is Annotated or not isinstance(cls, type) or is_open(cls):
        return False
    if arguments:
        return is_standard(cls) and all(map(is_plain, arguments))
    return issubclass(cls, Enum) or (is_standard(cls) and not is_container(cls))


def has_no_fields(value: Any) -> bool:
    """Return whether a value surely holds neither an instance nor a dict, at any depth."""
    cls = type(value)
    if cls in LEAVES:
        return True
    if has_fields(cls):
        return False
    if isinstance(value, COLLECTIONS):
        return LEAVES.issuperset(map(type, value)) or all(map(has_no_fields, value))
    return not is_container(cls) or arrays.is_numpy(value)


def parts_of(annotation: Any) -> list[Any]:
    """Return all that an annotation names, also behind aliases and in the fields of classes.

    The result includes what `Annotated` adds.
    """
    found: dict[tuple[int, str], Any] = {}
    waiting = [annotation]
    while waiting and len(found) < _MOST_PARTS:
        part = imported(waiting.pop())
        cls = class_of(part)
        if (key := identity_of(part)) in found:
            continue
        found[key] = part
        waiting += get_args(part)
        if isinstance(cls, TypeVar) or is_alias(cls):
            waiting.append(filled(meaning_of(cls), part))
        elif has_fields(cls):
            waiting += field_types(part).values()
    return [*found.values()]


def field_classes_in(annotation: Any) -> list[Any]:
    """Return the parts of an annotation that have fields."""
    return [part for part in parts_of(annotation) if has_fields(class_of(part))]
