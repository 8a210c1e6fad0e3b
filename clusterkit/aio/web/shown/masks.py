"""Finds the fields that pydantic, by the declared class alone, would show too freely.

A *mask* is an exclusion or a serializer.
"""

from __future__ import annotations

from functools import lru_cache
from types import NoneType
from typing import Any, Final, TypeVar

from pydantic import PlainSerializer, WrapSerializer
from pydantic.fields import FieldInfo

from clusterkit.aio.web.shown.kinds import (
    UNIONS,
    class_of,
    field_classes_in,
    has_fields,
    is_container,
    is_open,
    parts_of,
)
from clusterkit.aio.web.shown.refusals import Unshowable
from clusterkit.annotations.fields import declared_fields, field_types, is_secret_type
from clusterkit.annotations.forms import members_of

_EXCLUDED: Final = "excluded"


@lru_cache(maxsize=1024)
def stricter_fields(own: type, declared: Any) -> list[str]:
    """Return the fields of a declared type of which the class `own` may show less.

    The value's own class has to write these first.

    Raises:
        Unshowable: Both classes mask a field, and in different ways.
    """
    cls, own_types = class_of(declared), field_types(own)
    if _model_serializers(own) - _model_serializers(cls):
        raise hidden_by(own, "its fields", cls)
    found = []
    for name, hint in field_types(declared).items():
        if name not in own_types or is_excluded(cls, name):
            continue
        masks = _masks_on(cls, name) | _masks_in(hint)
        if (_masks_on(own, name) | _masks_in(own_types[name])) - masks:
            if masks:
                raise hidden_by(own, f"the field {name!r}", cls)
            found.append(name)
        elif not masks and _narrows(own_types[name], hint):
            found.append(name)
    return found


@lru_cache(maxsize=4096)
def is_excluded(cls: type, name: str) -> bool:
    """Return whether a class never shows one of its fields."""
    return _EXCLUDED in _masks_on(cls, name)


def hidden_by(own: type, what: str, declared: type) -> Unshowable:
    """Return the error for a value whose class hides what the declared class would show."""
    return Unshowable(
        f"{own.__name__} hides {what} in a way that the declared {declared.__name__} "
        f"does not; add {own.__name__} to the annotation"
    )


def loose_fields(cls: type) -> dict[str, Any]:
    """Return the types of a model's fields in which pydantic may ignore a declared class.

    It writes a value by its own class behind a type variable, as in a bare generic model, and
    where a class of attrs is declared. In a union of containers it may choose the widest.
    """
    return {
        name: hint
        for name, hint in field_types(cls).items()
        if any(map(_is_loose, parts_of(hint)))
    }


def _is_loose(part: Any) -> bool:
    if class_of(part) in UNIONS:
        classes = [class_of(each) for each in members_of(part) if each is not NoneType]
        has_container = any(map(is_container, classes))
        return len(classes) > 1 and has_container and bool(field_classes_in(part))
    return isinstance(part, TypeVar) or hasattr(class_of(part), "__attrs_attrs__")


def _narrows(own: Any, declared: Any) -> bool:
    """Return whether an `own` type names a class with fields where `declared` may allow anything."""
    if own == declared or not field_classes_in(own):
        return False
    return any(
        is_container(part) or any(map(is_open, members_of(part)))
        for part in parts_of(declared)
    )


def _masks_in(annotation: Any) -> set[Any]:
    """Return all masks in an annotation, and in the classes that it names."""
    found = set()
    for part in parts_of(annotation):
        found |= _masks_of(part)
        if has_fields(cls := class_of(part)):
            found |= _model_serializers(cls)
            found |= {(n, m) for n in declared_fields(cls) for m in _masks_on(cls, n)}
        elif isinstance(cls, type) and is_secret_type(cls):
            found.add(cls)
    return found


def _masks_on(cls: type, name: str) -> set[Any]:
    """Return the masks that a class puts on one of its fields."""
    field = declared_fields(cls)[name]
    marks = [
        getattr(cls, "__pydantic_fields__", {}).get(name),
        field.default,
        *field.constraints,
        *getattr(field_types(cls)[name], "__metadata__", ()),
    ]
    found = {mask for mark in marks for mask in _masks_of(mark)}
    for method, info in _decorated(cls, "FieldSerializerDecoratorInfo"):
        if name in info.fields or "*" in info.fields:
            found.add(method)
    return found


def _masks_of(mark: Any) -> set[Any]:
    if isinstance(mark, PlainSerializer | WrapSerializer):
        return {mark.func}
    if not isinstance(mark, FieldInfo):
        return set()
    condition = getattr(mark, "exclude_if", None)
    return {_EXCLUDED} if mark.exclude else {condition} - {None}


def _model_serializers(cls: type) -> set[Any]:
    return {method for method, _ in _decorated(cls, "ModelSerializerDecoratorInfo")}


def _decorated(cls: type, kind: str) -> list[tuple[Any, Any]]:
    """Return the serializers among a class's methods, each with its decorator's arguments."""
    found = []
    for base in cls.__mro__:
        # In a plain dataclass a method stays wrapped, until pydantic first reads the class.
        found += [
            (member.wrapped, member.decorator_info)
            for member in vars(base).values()
            if type(member).__name__ == "PydanticDescriptorProxy"
        ]
        if known := vars(base).get("__pydantic_decorators__"):
            methods = known.field_serializers | known.model_serializers
            found += [(each.func, each.info) for each in methods.values()]
    return [
        (getattr(method, "__func__", method), info)
        for method, info in found
        if type(info).__name__ == kind
    ]
