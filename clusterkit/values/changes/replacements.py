"""Passes the unknown fields of an object on to the object that replaces it in a state.

A new object replaces one that has left the state, if it has the same field or key. An
index says less, since items come and go. So in a list the two must also be equal. If they
differ, the new object may be a changed copy or another item, so the fields are reported as lost.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from clusterkit.annotations.fields import declared_fields
from clusterkit.values.mutable import LEAVES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.values.rows.schema import Unknown, UnknownFields

Parts = dict[int, tuple[Any, dict[Any, Any]]]
"""The objects of a state by `id`, outer ones first; each with its items by their places."""

_LISTS: Final = (list, tuple, deque, set, frozenset)


def parts_of(state: Any) -> Parts:
    """Return the objects that a state has now."""
    found: Parts = {}
    for value in (waiting := [state]):  # the list grows meanwhile
        if id(value) not in found:
            cls: Any = type(value)
            items: Any = [(n, getattr(value, n, None)) for n in declared_fields(cls)]
            if cls in _LISTS or isinstance(value, dict):
                items = enumerate(value) if cls in _LISTS else value.items()
            places = {place: item for place, item in items if type(item) not in LEAVES}
            found[id(value)] = value, places
            waiting += places.values()
    return found


def pass_on(unknown: Unknown, before: Parts, now: Parts) -> list[UnknownFields]:
    """Update `unknown`. Return the fields of list items whose index a new object has taken."""
    earlier = {next(iter(now)): next(iter(before))}
    replaced: list[tuple[int, int]] = []
    for key, (value, places) in now.items():
        old = key if key in before else earlier.get(key, 0)
        if old != key and (old in now or old not in before):
            continue
        if old in unknown and (type(value) is dict or declared_fields(type(value))):  # type: ignore[arg-type]
            unknown[key] = unknown.pop(old)._replace(owner=value)
        for place in places.keys() & before[old][1].keys():
            was, item = before[old][1][place], places[place]
            # `==` may raise, as for arrays. The item then does not count as the earlier one.
            with suppress(Exception):
                if was is item or type(value) not in _LISTS or was == item:
                    earlier[id(item)] = id(was)
        if type(value) in _LISTS:
            replaced += _replaced_items(old, key, before, now)
    for old, key in replaced:  # the list grows meanwhile
        if earlier.get(key) != old:
            earlier[key] = old  # a state may contain itself, until it is written
            replaced += _replaced_items(old, key, before, now)
    # The fields that were passed on are no longer under their old keys.
    return [unknown[old] for old, _ in replaced if old in unknown]


def _replaced_items(
    old: int, key: int, before: Parts, now: Parts
) -> Iterator[tuple[int, int]]:
    """Pair each item that has left the state with a new one of its class at its place.

    A set has no places, so any of its new items counts.
    """
    value, places = now[key]
    has_places = not isinstance(value, set | frozenset)
    new = {
        (has_places and place, type(item)): id(item)
        for place, item in places.items()
        if id(item) not in before
    }
    for place, was in before[old][1].items() if new else ():
        if id(was) not in now and (item := new.get((has_places and place, type(was)))):
            yield id(was), item


def in_lists(unknown: Unknown, parts: Parts) -> list[UnknownFields]:
    """Return the fields that `pass_on` could report: those in list items, at any depth."""
    inside: set[int] = set()
    for key, (value, places) in parts.items():
        if key in inside or type(value) in _LISTS:
            inside.update(map(id, places.values()))
    return [fields for key, fields in unknown.items() if key in inside]
