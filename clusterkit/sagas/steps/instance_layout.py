"""`InstanceLayout`: says which objects count as *instances* for a step, and handles many at once.

An instance counts if its dataclass, model or attrs class can be sent. A class that can only be
stored counts too, unless it compares by identity, or is mutable and has a hash: that may be a
service.

A model's private attributes are not stored, and may hold a cache or a client. So a copy shares them
with its original.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from copy import copy
from enum import Enum
from functools import lru_cache
from itertools import repeat, starmap
from operator import attrgetter
from types import MemberDescriptorType
from typing import Any, Final, TypeAlias

from clusterkit.annotations.fields import is_model
from clusterkit.errors import ConfigError
from clusterkit.values.classes.registration import sent_fields
from clusterkit.values.mutable import (
    IMMUTABLE,
    has_identity,
    instance_fields,
    is_mutable,
)
from clusterkit.values.rows.result import codec_of_type

Columns: TypeAlias = dict[str, list[Any]]
"""For the name of each attribute, its value in each of some instances."""

_UNSET: Final = object()
"""Stands for the value of an empty slot."""

_GIVEN: Final = "__pydantic_fields_set__"
_EXTRA: Final = "__pydantic_extra__"
_PRIVATE: Final = "__pydantic_private__"
_dict_of: Final = attrgetter("__dict__")


class InstanceLayout:
    """Where the instances of one class keep their contents.

    Attributes:
        cls: The class.
        is_frozen: Whether the class refuses assignments.
        keeps_constants: Whether a constant of the class is passed as itself.
        is_data: Whether the class counts even if it cannot be sent.
        slots: The names of the slots with contents, each with the function that sets it.
    """

    def __init__(self, cls: Any) -> None:
        self.cls, self.is_frozen = cls, not is_mutable(cls)
        self.keeps_constants = self.is_frozen or has_identity(cls)
        may_be_data = not has_identity(cls) and (self.is_frozen or cls.__hash__ is None)
        self.is_data = may_be_data and _can_be_stored(cls)
        setters = {
            name: getattr(cls, name).__set__
            for base in cls.__mro__
            for name, member in vars(base).items()
            if type(member) is MemberDescriptorType
            and getattr(cls, name, None) is member
        }
        names = instance_fields(cls)
        if is_model(cls):
            names = (_EXTRA,) if cls.model_config.get("extra") == "allow" else ()
        self.slots = {name: setters[name] for name in names if name in setters}
        self._compared = _compared_fields(cls)
        own_copy = getattr(getattr(cls, "__copy__", None), "__qualname__", None)
        self._is_plain = (
            cls.__new__ is object.__new__
            and setters.keys() <= {*self.slots, _GIVEN, _EXTRA, _PRIVATE}
            and (not setters or own_copy in (None, "BaseModel.__copy__"))
        )
        self._setters = setters
        for base in reversed(cls.__mro__):
            if set_dict := getattr(vars(base).get("__dict__"), "__set__", None):
                setters["__dict__"] = set_dict

    def shallow_copies(
        self, instances: list[Any]
    ) -> tuple[list[Any], list[dict[str, Any]]]:
        """Return a copy of each instance, whose `slots` may still be empty, and their `dicts`.

        For most classes this takes a fraction of the time of `copy`.
        """
        if not self._is_plain:
            copies = [*map(copy, instances)]
            return copies, self.dicts(copies)
        setters = self._setters
        copies = [*starmap(object.__new__, repeat((self.cls,), len(instances)))]
        if dicts := [*map(dict.copy, self.dicts(instances))]:
            deque(starmap(setters["__dict__"], zip(copies, dicts, strict=True)), 0)
        if _GIVEN in setters:
            set_given, set_extra = setters[_GIVEN], setters[_EXTRA]
            set_private = setters[_PRIVATE]
            for new, model in zip(copies, instances, strict=True):
                set_given(new, model.__pydantic_fields_set__.copy())
                set_extra(new, model.__pydantic_extra__)
                set_private(new, model.__pydantic_private__)
        return copies, dicts

    def dicts(self, instances: list[Any]) -> list[dict[str, Any]]:
        """Return the `__dict__` of each instance; none if the class has only slots."""
        return [*map(_dict_of, instances)] if "__dict__" in self._setters else []

    def columns(self, dicts: list[dict[str, Any]]) -> Columns:
        """Return the values of each attribute, with None where a `__dict__` lacks it.

        The scalars of a single instance are left out.
        """
        columns = {}
        if len(dicts) == 1:  # the usual step
            for name, value in dicts[0].items():
                if type(value) not in IMMUTABLE:
                    columns[name] = [value]
        elif dicts:
            for name in sorted(set().union(*dicts)):
                columns[name] = [*map(dict.get, dicts, repeat(name))]
        return columns

    def slot_column(self, instances: list[Any], slot: str) -> list[Any]:
        """Return the values of one slot."""
        return [getattr(instance, slot, _UNSET) for instance in instances]

    def set_slot(self, instances: list[Any], slot: str, values: list[Any]) -> None:
        """Give each instance the next value, also if its class is frozen or validates."""
        set_value = self.slots[slot]
        for instance, value in zip(instances, values, strict=True):
            if value is not _UNSET:
                set_value(instance, value)

    def is_field(self, name: str) -> bool:
        """Return whether an attribute is compared or sent. Any other may be a cache."""
        return name in self._compared or name in sent_fields(self.cls)

    def is_cached(self, name: str) -> bool:
        """Return whether an attribute is a `cached_property`, which appears when it is read."""
        return hasattr(getattr(self.cls, name, None), "func")


def layout_of(cls: Any) -> InstanceLayout | None:
    """Return the layout of a class whose instances count; None for any other."""
    layout = _layout_of(cls)
    # A class may become sendable later, so that answer is not cached.
    return layout if layout and (layout.is_data or sent_fields(cls)) else None


@lru_cache(1024)
def _layout_of(cls: Any) -> InstanceLayout | None:
    is_mapped = hasattr(cls, "__mapper__")  # by SQLAlchemy
    if (
        is_mapped
        or issubclass(cls, Enum)
        or not (is_model(cls) or instance_fields(cls))
    ):
        return None
    return InstanceLayout(cls)


def _compared_fields(cls: Any) -> set[str]:
    if is_model(cls):
        return {*instance_fields(cls), _EXTRA}
    if dataclasses.is_dataclass(cls):
        return {field.name for field in dataclasses.fields(cls) if field.compare}
    return {field.name for field in cls.__attrs_attrs__ if field.eq}


def _can_be_stored(cls: Any) -> bool:
    try:
        codec_of_type(cls, cls, is_secret=False)
    except (ConfigError, NameError):
        return False
    return True
