"""The conversion of a dataclass; `field_codec.py` has what it shares with that of a model."""

from __future__ import annotations

import dataclasses
import sys
from contextlib import suppress
from functools import cached_property
from types import MemberDescriptorType
from typing import TYPE_CHECKING, Any

from clusterkit.annotations import MISSING
from clusterkit.annotations.fields import Field, fields_of
from clusterkit.values.classes.class_codecs import (
    OPTIONAL,
    Conversion,
    OptionalValue,
)
from clusterkit.values.classes.field_codec import (
    FieldCodec,
    getter_of,
    make_default,
    optional_value,
    own_methods,
)
from clusterkit.values.classes.registration import with_members

if TYPE_CHECKING:
    from clusterkit.values.classes.class_codecs import Reader


class DataclassFields(FieldCodec):
    """Converts the instances of a dataclass, also of one of pydantic."""

    def __init__(self, cls: Any) -> None:
        super().__init__(cls)
        fields = dataclasses.fields(cls)
        self._arguments = [f.name for f in fields if f.init]
        self._known = frozenset(self._arguments)
        self._arguments_of = getter_of(self._arguments)
        self._others = {
            f.name: f"{cls.__name__}.{f.name}" if f.compare else None
            for f in fields
            if not f.init
        }
        self._is_pydantic = "__pydantic_validator__" in vars(cls)
        self._validates_by_name = self._is_pydantic and _pydantic_version() >= [2, 11]
        self._is_plain = not (
            self._is_pydantic
            or own_methods(cls)
            or len(cls.__dataclass_fields__) > len(fields)  # it may have an `InitVar`
            or any(_is_descriptor(getattr(cls, f.name, None)) for f in fields)
        )

    def conversion(self) -> Conversion:
        """Return the functions; a constructor that only assigns needs no fingerprint."""
        conversion = super().conversion()
        if not self._others:
            conversion = conversion._replace(take=self._arguments_of)
        return conversion._replace(fingerprint=None) if self._is_plain else conversion

    def _fields_if_plain(self) -> dict[str, Field] | None:
        return self._fields if self._is_plain and not self._others else None

    def _take(self, instance: Any) -> dict[str, Any]:
        content = self._arguments_of(instance)
        for name, label in self._others.items():
            value = getattr(instance, name, MISSING)
            if value is not MISSING:
                content[OPTIONAL + name] = OptionalValue(value, label, self._cls)
        return content

    def _build(self, content: Any, reader: Reader) -> Any:
        known, sent = self._known, content
        if not (self._is_plain and type(sent) is dict and known.issuperset(sent)):
            sent = {name: value for name, value in content.items() if name in known}
        if self._is_plain:
            instance = self._cls(**sent)
        else:
            instance = self._instance(sent, content, reader)
        for name in self._others:
            value = optional_value(content, name, reader)
            if value is not MISSING:
                value = with_members(self._cls, {name: value}, reader)[name]
                object.__setattr__(instance, name, value)
        return instance

    def _declared(self) -> dict[str, Field]:
        return {name: self._all_fields[name] for name in self._arguments}

    @cached_property
    def _all_fields(self) -> dict[str, Field]:
        return fields_of(self._cls) or {}

    def _construct(self, values: dict[str, Any]) -> Any:
        if not self._validates_by_name:
            return self._cls(**values)
        # As the constructor does, which takes only aliases.
        instance = object.__new__(self._cls)
        self._cls.__pydantic_validator__.validate_python(
            values, self_instance=instance, by_alias=False, by_name=True
        )
        return instance

    def _assemble(self, values: dict[str, Any]) -> Any:
        instance = object.__new__(self._cls)
        for name, field in self._all_fields.items():
            if name in values:
                object.__setattr__(instance, name, values[name])
            elif not field.is_required:
                object.__setattr__(instance, name, make_default(field))
        with suppress(Exception):  # it sets other attributes, and may raise again
            instance.__post_init__()
        return instance


def _pydantic_version() -> list[int]:
    return [int(part) for part in sys.modules["pydantic"].VERSION.split(".")[:2]]


def _is_descriptor(attribute: Any) -> bool:
    kind = type(attribute)
    return hasattr(kind, "__set__") and kind is not MemberDescriptorType
