"""`FrozenValues`: tells the frozen instances that hold mutable data from those that need no copy."""

from __future__ import annotations

from collections import defaultdict
from itertools import chain
from typing import Any

from clusterkit.annotations.fields import is_named_tuple
from clusterkit.sagas.steps.instance_layout import layout_of
from clusterkit.values.mutable import CONTAINERS, IMMUTABLE


class FrozenValues:
    """Remembers its answers, so that a shared part is visited only once.

    The values must stay alive and unchanged while it is in use.
    """

    def __init__(self) -> None:
        self._is_changeable: dict[int, bool] = {}

    def changeable(self, cls: Any, instances: list[Any]) -> list[Any]:
        """Return those of some frozen instances of one class that hold mutable data."""
        if not (columns := _parts(cls, instances)):
            return []
        if any(map(_are_mutable, columns)):
            return instances
        if not self._is_any_changeable(columns):
            return []
        return [*filter(self.is_changeable, instances)]

    def is_changeable(self, value: Any) -> bool:
        """Return whether a value is or holds a container or an instance that is not frozen."""
        cls: Any = type(value)
        if not _is_frozen(cls):
            return _is_mutable(cls)
        if (key := id(value)) not in self._is_changeable:
            self._is_changeable[key] = False  # it may hold itself
            parts = chain.from_iterable(_parts(cls, [value]))
            self._is_changeable[key] = any(map(self.is_changeable, parts))
        return self._is_changeable[key]

    def _is_any_changeable(self, columns: list[list[Any]]) -> bool:
        """Do the same for many values at once, level by level."""
        known, seen = self._is_changeable, set[int]()
        for column in columns:  # the list grows meanwhile
            for cls, values in by_class(column).items():
                if _is_mutable(cls):
                    return True
                if _is_frozen(cls):
                    by_id = dict(zip(map(id, values), values, strict=True))
                    if any(map(known.get, by_id)):
                        return True
                    if new := {*by_id}.difference(seen).difference(known):
                        seen |= new
                        columns += _parts(cls, [*map(by_id.get, new)])
        known.update(dict.fromkeys(seen, False))
        return False


def by_class(values: list[Any]) -> dict[Any, list[Any]]:
    """Group values by their classes; return no group if all are scalars."""
    classes = {*map(type, values)}
    if classes <= IMMUTABLE:
        return {}
    if len(classes) == 1:
        return {classes.pop(): values}
    groups = defaultdict(list)
    for value in values:
        groups[type(value)].append(value)
    return groups


def is_tuple_like(cls: Any) -> bool:
    """Return whether a class is a container that is built from its items, and then stays."""
    return cls is tuple or cls is frozenset or is_named_tuple(cls)


def _is_frozen(cls: Any) -> bool:
    layout = layout_of(cls)
    return layout.is_frozen if layout else is_tuple_like(cls)


def _is_mutable(cls: Any) -> bool:
    layout = layout_of(cls)
    return not layout.is_frozen if layout else cls in CONTAINERS


def _are_mutable(values: list[Any]) -> bool:
    return _is_mutable(type(values[0])) and all(map(_is_mutable, {*map(type, values)}))


def _parts(cls: Any, values: list[Any]) -> list[list[Any]]:
    if layout := layout_of(cls):
        columns = layout.columns(layout.dicts(values))
        for slot in layout.slots:
            columns[slot] = layout.slot_column(values, slot)
        return [columns[name] for name in columns if layout.is_field(name)]
    return [[*chain.from_iterable(values)]]
