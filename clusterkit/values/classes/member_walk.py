"""The walk through a value that `members.py` puts together from an annotation.

Each option of a union searches the same parts, and a type may contain itself. So a walk remembers
what it has found out about each part, and its work grows only with the size of the value.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, deque
from contextlib import suppress
from contextvars import ContextVar
from copy import copy
from functools import lru_cache
from operator import is_
from typing import TYPE_CHECKING, Any, Final, get_origin

from clusterkit.annotations.fields import (
    declared_fields,
    is_named_tuple,
    is_required_key,
)
from clusterkit.annotations.forms import Fitting, is_typed_dict
from clusterkit.values.mutable import LEAVES

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    Restore = Callable[[Any], Any]

_MAPS: Final = (dict, Counter, OrderedDict)
_COLLECTIONS: Final = (list, tuple, set, frozenset, deque)


class _KnownParts:
    """What is known about the parts of one value.

    Each entry keeps the objects whose ids are in its key, so that no others get those ids.
    """

    def __init__(self) -> None:
        self.restored: dict[tuple[int, Restore], tuple[Any, Any]] = {}
        self._fitting = Fitting()
        self._compared: dict[tuple[int, int], tuple[bool, Any, Any]] = {}

    def takes(self, option: Any, value: Any) -> bool:
        """Return whether a value can be meant for an option of a union."""
        cls = get_origin(option) or option
        keys = declared_fields(cls) if is_typed_dict(cls) else ()
        if keys and not isinstance(value, dict):
            return False
        has_keys = all(key in value or not is_required_key(cls, key) for key in keys)
        return has_keys and self._fitting.fits(value, option)

    def is_same(self, one: Any, other: Any) -> bool:
        """Return whether two restored copies of a value have the same members.

        `==` cannot tell, since a member is equal to its plain value.
        """
        if one is other or type(one) is not type(other):
            return one is other
        if (key := (id(one), id(other))) not in self._compared:
            parts = _parts_of(one)
            is_same = bool(parts) and all(map(self.is_same, parts, _parts_of(other)))
            self._compared[key] = is_same, one, other
        return self._compared[key][0]


_walk: Final[ContextVar[_KnownParts | None]] = ContextVar(
    "walk for members", default=None
)


def _parts_of(value: Any) -> Sequence[Any]:
    cls: type = type(value)
    if cls in _MAPS:
        return [*value, *value.values()]
    if cls in _COLLECTIONS:
        return [*value]
    return [getattr(value, name, None) for name in declared_fields(cls)]


def once_per_part(restore: Restore) -> Restore:
    """Return a `Restore` that runs `restore` only once in a walk for each part with parts."""

    def once(value: Any) -> Any:
        if type(value) in LEAVES:
            return restore(value)
        if (walk := _walk.get()) is None:
            token = _walk.set(_KnownParts())
            try:
                return restore(value)
            finally:
                _walk.reset(token)
        if (key := (id(value), restore)) not in walk.restored:
            walk.restored[key] = restore(value), value
        return walk.restored[key][0]

    return once


def of_union(options: Sequence[Any], found: Sequence[Restore | None]) -> Restore:
    """Make the members unless another option takes the value, and reads it otherwise."""
    pairs = [*zip(options, found, strict=True)]

    def choose(value: Any) -> Any:
        for option, each in pairs:
            if each and (new := each(value)) is not value:
                walk = _walk.get() or _KnownParts()
                with suppress(Exception):  # it compares values of any class
                    rivals = [
                        r for o, r in pairs if o is not option and walk.takes(o, value)
                    ]
                    if all(r and walk.is_same(r(value), new) for r in rivals):
                        return new
        return value

    with_parts, restorers = once_per_part(choose), [*filter(None, found)]
    choose_once = lru_cache(maxsize=256, typed=True)(choose)

    def restore(value: Any) -> Any:
        if type(value) not in LEAVES:
            return with_parts(value)
        for each in restorers:
            if each(value) is not value:  # so it is the value of a member
                new = choose_once(value)
                return value if type(new) is type(value) else new
        return value

    return restore


def of_instance(cls: Any, restore_fields: Restore) -> Restore:
    """For an instance of a generic class, by the `Restore` for a dict of its fields."""

    def restore(value: Any) -> Any:
        if not isinstance(value, cls):
            return value
        old = {n: getattr(value, n) for n in declared_fields(cls) if hasattr(value, n)}
        if (new := restore_fields(old)) is old:
            return value
        if is_named_tuple(cls):
            return value._replace(**new)
        value = copy(value)  # without its constructor, which has run already
        for name, item in new.items():
            if item is not old[name]:
                object.__setattr__(value, name, item)
        return value

    return restore


def of_items(
    first: list[Restore | None], many: list[Restore | None], last: list[Restore | None]
) -> Restore:
    """For a collection. Between its first and last items, it may have `many` of one type."""
    fixed = len(first) + len(last)
    of_each = many[0] if many and not fixed else None

    def restore(value: Any) -> Any:
        cls = type(value)
        if cls not in _COLLECTIONS:
            return value
        if of_each is not None:
            items = [*map(of_each, value)]
        elif len(row := first + many * (len(value) - fixed) + last) == len(value):
            items = [r(v) if r else v for r, v in zip(row, value, strict=True)]
        else:
            return value
        if all(map(is_, items, value)):
            return value
        return deque(items, value.maxlen) if cls is deque else cls(items)

    return restore


def mapped(
    value: Any,
    of_key: Restore | None,
    by_key: Mapping[str, Restore | None],
    other: Restore | None = None,
) -> Any:
    """Return a dict with its members. `other` is for the values whose keys `by_key` lacks."""
    if type(value) not in _MAPS:
        return value
    keys = [*map(of_key, value)] if of_key else value
    items = [r(v) if (r := by_key.get(k, other)) else v for k, v in value.items()]
    if all(map(is_, keys, value)) and all(map(is_, items, value.values())):
        return value
    return type(value)(dict(zip(keys, items, strict=True)))
