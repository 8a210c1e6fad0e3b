"""`RecordLayout`: says which classes are *records* for a step, and handles many instances at once.

A record is a dataclass, model or attrs class that can be sent. One that can only be stored counts
too, unless it compares by identity, or is mutable and has a hash: that may be a service.
"""

from __future__ import annotations

from collections import deque
from copy import copy
from enum import Enum
from functools import lru_cache
from itertools import repeat, starmap
from operator import attrgetter
from types import MemberDescriptorType
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from clusterkit.annotations.fields import is_model
from clusterkit.errors import ConfigError
from clusterkit.wire.state.result import codec_of_type
from clusterkit.wire.values.mutable import has_identity, is_mutable, record_fields
from clusterkit.wire.values.registration import sent_fields

if TYPE_CHECKING:
    from collections.abc import Iterable

Columns: TypeAlias = dict[str, list[Any]]
"""For the name of each attribute, its value in each of some records."""

_UNSET: Final = object()
"""Stands for the value of an empty slot."""

_GIVEN: Final = "__pydantic_fields_set__"
_MODEL_SLOTS: Final = ("__pydantic_extra__", "__pydantic_private__")
_dict_of: Final = attrgetter("__dict__")


class RecordLayout:
    """Where the instances of one class keep their contents.

    Attributes:
        cls: The class.
        is_frozen: Whether the class refuses assignments.
        is_data: Whether the class is a record even if it cannot be sent.
    """

    def __init__(self, cls: Any) -> None:
        self.cls, self.is_frozen = cls, not is_mutable(cls)
        may_be_data = not has_identity(cls) and (self.is_frozen or cls.__hash__ is None)
        self.is_data = may_be_data and _can_be_stored(cls)
        all_slots = {
            name
            for base in cls.__mro__
            for name, member in vars(base).items()
            if type(member) is MemberDescriptorType
            and getattr(cls, name, None) is member
        }
        names = _MODEL_SLOTS if is_model(cls) else record_fields(cls)
        self._slots = [name for name in names if name in all_slots]
        self._may_be_empty = () if is_model(cls) else self._slots
        self._setters = {name: getattr(cls, name).__set__ for name in all_slots}
        for base in reversed(cls.__mro__):
            if hasattr(descriptor := vars(base).get("__dict__"), "__set__"):
                self._setters["__dict__"] = descriptor.__set__
        own_copy = getattr(getattr(cls, "__copy__", None), "__qualname__", None)
        self._is_plain = (
            cls.__new__ is object.__new__
            and all_slots <= {*self._slots, _GIVEN}
            and (not all_slots or own_copy in (None, "BaseModel.__copy__"))
        )

    def dicts(self, records: list[Any]) -> list[dict[str, Any]]:
        """Return the `__dict__` of each record; none if the class has only slots."""
        return [*map(_dict_of, records)] if "__dict__" in self._setters else []

    def columns(self, dicts: list[dict[str, Any]]) -> Columns:
        """Return the values of each attribute, with None where a `__dict__` lacks it."""
        names = sorted(set().union(*dicts))
        return {name: [*map(dict.get, dicts, repeat(name))] for name in names}

    def slot_columns(self, records: list[Any]) -> Columns:
        """Return the values of each slot."""
        return {slot: self.slot_column(records, slot) for slot in self._slots}

    def slot_column(self, records: list[Any], slot: str) -> list[Any]:
        """Return the values of one slot."""
        return [*map(getattr, records, repeat(slot), repeat(_UNSET))]

    def set_slot(self, records: list[Any], slot: str, values: Iterable[Any]) -> None:
        """Give each record the next value, also if its class is frozen or validates."""
        pairs: Iterable[Any] = zip(records, values, strict=True)
        if slot in self._may_be_empty:
            pairs = (pair for pair in pairs if pair[1] is not _UNSET)
        deque(starmap(self._setters[slot], pairs), maxlen=0)

    def is_cached(self, name: str) -> bool:
        """Return whether an attribute is a `cached_property`, which appears when it is read."""
        return hasattr(getattr(self.cls, name, None), "func")

    def shallow_copies(
        self, records: list[Any]
    ) -> tuple[list[Any], list[dict[str, Any]], Columns]:
        """Return what `copy` would for each record, with the `dicts` and the slots that can change.

        For most classes this takes a fraction of the time of `copy`.
        """
        if not self._is_plain:
            copies = [*map(copy, records)]
            return copies, self.dicts(copies), self.slot_columns(copies)
        copies = [*starmap(object.__new__, repeat((self.cls,), len(records)))]
        if dicts := [*map(dict.copy, self.dicts(records))]:
            self.set_slot(copies, "__dict__", dicts)
        columns = self.slot_columns(records)
        for slot, column in columns.items():
            self.set_slot(copies, slot, column)
        if is_model(self.cls):
            given = map(attrgetter(_GIVEN), records)
            self.set_slot(copies, _GIVEN, map(set.copy, given))
            # A model without extra or private attributes cannot gain any.
            columns = {
                slot: column
                for slot, column in columns.items()
                if column.count(None) < len(column)
            }
        return copies, dicts, columns


def layout_of(cls: Any) -> RecordLayout | None:
    """Return the layout of a record's class; None for any other class."""
    layout = _layout_of(cls)
    # A class may become sendable later, so that answer is not cached.
    return layout if layout and (layout.is_data or sent_fields(cls)) else None


@lru_cache(1024)
def _layout_of(cls: Any) -> RecordLayout | None:
    is_mapped = hasattr(cls, "__mapper__")  # by SQLAlchemy
    if is_mapped or issubclass(cls, Enum) or not (is_model(cls) or record_fields(cls)):
        return None
    return RecordLayout(cls)


def _can_be_stored(cls: Any) -> bool:
    try:
        codec_of_type(cls, cls, is_secret=False)
    except (ConfigError, NameError):
        return False
    return True
