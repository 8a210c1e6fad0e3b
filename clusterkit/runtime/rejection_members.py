"""How members of unregistered enums travel in the arguments and attributes of a `Rejected`.

No annotation tells the receiver their classes. So such a value is sent a second time, as a
*tagged* copy, in which each member is a pair: the place of its class, and its `_key_of`. A tuple
of the value begins with None there, so that it cannot be taken for a member.

The receiver imports nothing. If it lacks one of the members, it takes the value's usual form.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from enum import Enum, Flag
from functools import cached_property
from inspect import getattr_static
from typing import Any, Final
from weakref import WeakValueDictionary

from clusterkit.errors.cluster_error import hierarchy
from clusterkit.values.classes.registration import is_registered, kept_plain
from clusterkit.values.classes.subclasses import plain_member
from clusterkit.values.validation import CONTAINERS, DEEPER, MAX_DEPTH, TooDeep

_sent: Final[WeakValueDictionary[str, type[Enum]]] = WeakValueDictionary()
"""The class that this process has last sent for each place. A function may define it anew."""


def place_of(cls: type) -> str:
    """Return the place of a class, as `module:qualname`."""
    return f"{cls.__module__}:{cls.__qualname__}"


def tagged(value: object) -> Any:
    """Return the tagged copy of a value, or None if it needs none, or none can be made."""
    enums: set[type[Enum]] = set()
    try:
        copy = _tag(value, enums, MAX_DEPTH)
    except Exception:  # noqa: BLE001 - it nests too deep, or a hash of the application raises
        return None
    _sent.update((place_of(cls), cls) for cls in enums)
    return copy if enums else None


def _tag(value: Any, enums: set[type[Enum]], levels: int) -> Any:
    cls = type(value)
    if issubclass(cls, Enum) and not (is_registered(cls) or cls in kept_plain):
        enums.add(cls)
        return place_of(cls), _key_of(value)
    if cls not in CONTAINERS:
        return value
    if not levels:
        raise TooDeep(DEEPER)
    items = [_tag(item, enums, levels - 1) for item in value]
    if cls is dict:
        values = [_tag(item, enums, levels - 1) for item in value.values()]
        return dict(zip(items, values, strict=True))
    return (None, *items) if cls is tuple else cls(items)


def _key_of(member: Enum) -> object:
    """Return the bits of a flag, the plain value of a member that equals it, or else the name."""
    if isinstance(member, Flag):
        return member._value_
    plain = plain_member(member)
    return member._name_ if plain is None else plain


class MemberFinder:
    """Reads the tagged values of one rejection."""

    def __init__(self) -> None:
        self._found: dict[tuple[str, object], Enum] = {}

    def untagged(self, value: Any) -> Any:
        """Return the value for a tagged copy.

        Raises:
            LookupError: This process lacks one of the members.
            TypeError: The copy is damaged.
        """
        cls = type(value)
        if cls is dict:
            return {self.untagged(k): self.untagged(v) for k, v in value.items()}
        if cls is not tuple:
            return cls(map(self.untagged, value)) if cls in CONTAINERS else value
        if value[0] is None:
            return tuple(map(self.untagged, value[1:]))
        if value not in self._found:
            self._found[value] = self._member(*value)
        return self._found[value]

    def _member(self, place: object, key: object) -> Enum:
        if type(place) is not str:
            raise TypeError("the place of an enum must be text")
        for cls in _sent.get(place), _imported(place):
            if (member := _member_of(cls, key)) is not None:
                return member
        # The class is local, or its module is the sender's `__main__`, or has been moved.
        namesakes = self._enums_by_name.get(place.partition(":")[2], ())
        members = [m for cls in namesakes if (m := _member_of(cls, key)) is not None]
        members = [m for m in members if place_of(type(m)) == place] or members
        if len(members) != 1:
            raise LookupError(f"no single enum stands for {place}")
        return members[0]

    @cached_property
    def _enums_by_name(self) -> dict[str, set[type[Enum]]]:
        found: dict[str, set[type[Enum]]] = {}
        root: Any = Enum
        for cls in hierarchy(root):
            found.setdefault(cls.__qualname__, set()).add(cls)
        return found


def _imported(place: str) -> object:
    """Return what stands at a place, or None. This runs no `__getattr__` of a module."""
    module, _, path = place.partition(":")
    found: object = sys.modules.get(module)
    for name in path.split("."):
        found = getattr_static(found, name, None)
    return found


def _member_of(cls: Any, key: object) -> Enum | None:
    """Return the member with a key, if `cls` is an enum that has one."""
    if not issubclass(type(cls), type(Enum)):
        return None
    members: list[Enum] = [*cls.__members__.values()]
    if issubclass(cls, Flag) and members and type(key) is int:
        with suppress(ValueError):  # it lacks one of the bits
            members = [cls(key)]
    return next((m for m in members if type(m) is cls and _key_of(m) == key), None)
