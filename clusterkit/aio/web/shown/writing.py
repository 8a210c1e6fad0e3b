"""Validates a value and writes it, by an annotation or by its own class."""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from enum import Enum
from functools import cached_property, lru_cache
from operator import attrgetter
from types import GenericAlias
from typing import Any, Final

from pydantic import TypeAdapter, ValidationError

from clusterkit.actors.ref import ActorRef
from clusterkit.aio.web.shown.guards import Guards, replaced
from clusterkit.aio.web.shown.kinds import (
    COLLECTIONS,
    class_of,
    field_classes_in,
    has_fields,
    has_no_fields,
    is_plain,
)
from clusterkit.aio.web.shown.preparation import Preparation
from clusterkit.aio.web.shown.refusals import Unshowable, noted, reason_for
from clusterkit.aio.web.shown.stand_ins import CONFIG
from clusterkit.annotations.fields import (
    declared_fields,
    field_types,
    fields_of,
    is_model,
    is_named_tuple,
)
from clusterkit.annotations.forms import members_of
from clusterkit.values.mutable import LEAVES
from clusterkit.values.packed import arrays


def shown_whole(value: Any, annotation: Any) -> Any:
    """Return what `shown` does, for a snapshot or an event.

    Raises:
        Unshowable: Also if it would lose fields, as each event would whose base class gains one.
    """
    data = shown(value, annotation)
    cls: type = type(value)
    if type(data) is not dict or not has_fields(cls):
        return data
    if cls in _writer_for(annotation).classes:
        return data
    own = _by_own_class(value)
    if type(own) is dict and len(own) > len(data):
        # Any other key may be a part of the value.
        more = [name for name in declared_fields(cls) if name in own.keys() - data]
        what = f"the field {more[-1]!r}" if more else "a field"
        raise Unshowable(
            f"it has {what}, which the declared class lacks; send that class, or add "
            f"{cls.__name__} to the annotation to show all its fields"
        )
    return data


def shown(value: Any, annotation: Any) -> Any:
    """Return what `to_json` is to write for a value, with `plain` as its fallback.

    Raises:
        Unshowable: The value does not fit the annotation, or pydantic cannot write it.
    """
    return _writer_for(annotation).write(value)


def plain(value: object) -> object:
    """Convert a value that pydantic cannot serialize to plain data."""
    if isinstance(value, ActorRef):
        return value.name
    if arrays.is_numpy(value):
        return arrays.for_json(value)
    if fields_of(type(value)) is None and not isinstance(value, deque):
        name = type(value).__name__
        raise Unshowable(f"{name} declares no fields; publish a dataclass or a model")
    return _by_own_class(value)


class Writer:
    """Validates and writes the values for one annotation.

    Attributes:
        classes: The classes of the annotation's union.
    """

    def __init__(self, annotation: Any) -> None:
        self._annotation, self._is_plain = annotation, is_plain(annotation)
        self.classes = [class_of(member) for member in members_of(annotation)]

    @cached_property
    def field_classes(self) -> list[Any]:
        """The types with fields that the annotation names, at any depth."""
        return field_classes_in(self._annotation)

    @cached_property
    def _adapter(self) -> TypeAdapter[Any]:
        preparation = Preparation(shown, _by_own_class, Guards(_writer_for, plain))
        prepared = preparation.type_for(self._annotation, None, [])
        # A list, because pydantic accepts no configuration for a class with fields.
        as_list: Any = GenericAlias(list, prepared)
        return TypeAdapter(as_list, config=CONFIG)

    def write(self, value: Any) -> Any:
        """Return the data for a value; see `shown`."""
        try:
            if self._is_plain and has_no_fields(value):
                return _by_own_class(value)
            valid = self.validate(value)
            try:
                return self._dump(valid, mode="json", by_alias=True)
            except ValueError as error:
                # A second try at each level would take exponential time.
                if isinstance(error, Unshowable) and error.is_final:
                    raise
            return self._dump(_with_valid_fields(valid), mode="json", by_alias=True)
        except Exception as error:  # noqa: BLE001 - a serializer may raise anything
            reason = reason_for(error, self._annotation)
        # Out here, it has no context that quotes the value.
        raise Unshowable(reason, is_final=True)

    def validate(self, value: Any, *, by_name: bool | None = None) -> Any:
        """Return a value as the declared type. Pydantic does not look into an instance."""
        validate = self._adapter.validate_python
        with suppress(ValidationError):
            return validate([value], from_attributes=True, by_name=by_name)[0]
        # A model that is validated again has its fields under their names, not their aliases.
        return validate([value], from_attributes=True, by_name=True)[0]

    def field_of(self, instance: Any, name: str) -> Any:
        """Return a dict with one field of an instance, behind its mask; empty if it is excluded."""
        return self._dump(instance, include={0: {name}}, by_alias=False)

    def _dump(self, value: Any, **options: Any) -> Any:
        dump, refusals = self._adapter.dump_python, list[Unshowable]()
        token = noted.set(refusals)
        try:
            # By default pydantic only warns of a misfit, and then shows all of it.
            return dump([value], warnings="error", fallback=plain, **options)[0]
        except ValueError:
            if refusals:
                raise max(refusals, key=attrgetter("is_final")) from None
            raise
        finally:
            noted.reset(token)


_cached_writer: Final = lru_cache(maxsize=1024)(Writer)


def _writer_for(annotation: Any) -> Writer:
    with suppress(TypeError):  # `Annotated` may hold something without a hash
        return _cached_writer(annotation)
    return Writer(annotation)


def _by_own_class(value: Any) -> Any:
    cls: Any = type(value)
    if cls in LEAVES or isinstance(value, Enum):
        return value
    if declared_fields(cls):
        return _writer_for(cls).write(value)  # not `shown`: a call less for each level
    if isinstance(value, dict):
        return {key: _by_own_class(item) for key, item in value.items()}
    if isinstance(value, COLLECTIONS):
        return _items_by_own_class([*value])
    return value if fields_of(cls) is None or is_model(cls) else {}


def _items_by_own_class(items: list[Any]) -> Any:
    classes: set[type] = set(map(type, items))
    if LEAVES.issuperset(classes):
        return items
    cls = classes.pop()
    if not classes and has_fields(cls) and declared_fields(cls):
        return shown(items, GenericAlias(list, cls))  # one call of pydantic for all
    return [_by_own_class(item) for item in items]


def _with_valid_fields(value: Any) -> Any:
    """Return a copy in whose instances the fields are validated, such as 0 for a `Decimal`."""
    cls = type(value)
    if cls in (list, tuple, deque):
        return cls(map(_with_valid_fields, value))
    if isinstance(value, dict):
        return {key: _with_valid_fields(item) for key, item in value.items()}
    if is_named_tuple(cls):
        return cls._make(map(_with_valid_fields, value))
    if not has_fields(cls):
        return value
    fields = {}
    for name, hint in field_types(cls).items():
        item = getattr(value, name)
        # Pydantic refuses a misfit that stays, unless it is not written at all.
        with suppress(ValidationError):
            item = _writer_for(hint).validate(item)
        fields[name] = _with_valid_fields(item)
    return replaced(value, fields)
