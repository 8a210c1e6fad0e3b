"""Replaces some objects of a running state by those of a state that was just read from its row.

An object that the state has twice stays at its first place. Among the fields of an instance,
those with a container come first, so an item stays in its list rather than in a field that
selects it.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from operator import is_
from typing import TYPE_CHECKING, Any

from clusterkit.annotations.fields import declared_fields
from clusterkit.values.mutable import CONTAINERS

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.values.rows.schema import Unknown

Verdicts = dict[int, bool | None]
"""Whether each part of a state stays the same object, by `id`; None if it follows its owner."""


def grafted(  # noqa: C901 - one branch for each kind of container
    stays: Verdicts, unknown: Unknown, live: Any, fresh: Any, *, is_own: bool = True
) -> Any:
    """Return a value with the objects of `live` that stay, and otherwise those of `fresh`.

    Args:
        stays: The verdicts, which it uses up.
        unknown: The unknown fields of `fresh`. They pass on to the objects that stay.
        live: A value of the running state.
        fresh: What was read for it.
        is_own: Whether the owner of `live` stays.
    """
    if id(live) not in stays:  # it has no mutable data, or this is its second place
        return fresh
    if (verdict := stays.pop(id(live))) is not None:
        is_own = verdict
    graft = partial(grafted, stays, unknown, is_own=is_own)
    value = live if is_own else fresh
    if isinstance(live, tuple):
        items = [*map(graft, live, fresh)]
        if not all(map(is_, items, value)):
            value = tuple.__new__(type(live), items)
    elif isinstance(live, list | deque):
        for place, item in enumerate([*map(graft, live, fresh)]):
            value[place] = item
    elif isinstance(live, dict):
        _graft_items(graft, value, live, fresh)
    elif isinstance(live, set | frozenset):  # its items have no places
        if is_own and not any(stays.get(id(item)) for item in live):
            value = _refilled(live, fresh)
    elif declared_fields(live.__class__):
        _graft_fields(graft, value, live, fresh)
    elif not verdict:  # what it holds cannot be replaced separately
        value = fresh
    if found := unknown.pop(id(fresh), None):
        unknown[id(value)] = found._replace(owner=value)
    return value


def _graft_items(graft: Callable[..., Any], value: Any, live: Any, fresh: Any) -> None:
    items = [(key, graft(live.get(key), item)) for key, item in fresh.items()]
    # A running handler may be iterating over it, so keep its keys if they are as read.
    if value.keys() != fresh.keys() or {*map(type, value)} != {*map(type, fresh)}:
        value.clear()
    for key, item in items:
        value[key] = item


def _refilled(live: set[Any] | frozenset[Any], fresh: Any) -> Any:
    if isinstance(live, frozenset):
        return fresh
    if live != fresh or {*map(type, live)} != {*map(type, fresh)}:
        live.clear()
        live.update(fresh)
    return live


def _graft_fields(graft: Callable[..., Any], value: Any, live: Any, fresh: Any) -> None:
    names = [*declared_fields(live.__class__)]
    names.sort(key=lambda name: type(getattr(live, name)) not in CONTAINERS)
    for name in names:
        item = graft(getattr(live, name), getattr(fresh, name))
        object.__setattr__(value, name, item)  # the class may be frozen
    if extra := getattr(live, "__pydantic_extra__", None):
        _graft_items(graft, value.__pydantic_extra__, extra, fresh.__pydantic_extra__)
