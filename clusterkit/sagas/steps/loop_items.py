"""Tells the steps of a reordered loop from a renamed step.

A loop names its steps by its items, as in `f"fee {seat}"`, and a set has another order in each
process. So a replay may come to `"fee B"` before the stored `"fee A"`, with equal arguments.
The saga's variables then hold both seats in one collection, whereas the former name of a renamed
step is gone.

A *column* is the items of a collection, or one field of all those items. Columns are kept apart,
so that a counter in the former name is not taken for some quantity in the items.
"""

from __future__ import annotations

import inspect
from collections import defaultdict, deque
from dataclasses import fields, is_dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from clusterkit.runtime.run_queue import task_frames

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator

MAX_SEARCHED: Final = 100_000
MAX_LEVELS: Final = 5
"""How many values are searched, and how deep they may lie in a variable."""

_IN_NAMES: Final = (str, int, Decimal, UUID, date, Enum)
_COLLECTIONS: Final = (set, frozenset, list, tuple, deque, dict)
_IS_ASYNC: Final = inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


def differs_by_item(name: str, others: Container[str]) -> bool:
    """Return whether another item of the calling saga turns `name` into one of `others`."""
    for column in _columns([*_variables()]):
        texts = {f"{value}" for value in column if issubclass(type(value), _IN_NAMES)}
        for text in filter(name.__contains__, texts):
            for start in range(len(name)):
                head, tail = name[:start], name[start + len(text) :]
                if head + text + tail == name and any(
                    head + other + tail in others for other in texts
                ):
                    return True
    return False


def _variables() -> Iterator[object]:
    """Yield the locals of the application's calling coroutines, and the globals that they name."""
    for frame in task_frames(inspect.currentframe()):
        code, scope = frame.f_code, frame.f_globals
        is_ours = str(scope.get("__name__")).startswith("clusterkit.")
        if code.co_flags & _IS_ASYNC and not is_ours:
            yield from frame.f_locals.values()
            yield from map(scope.get, code.co_names)


def _columns(variables: list[object]) -> Iterator[list[Any]]:
    """Yield the columns in some values, the outer ones first."""
    level, room = [[value] for value in variables], MAX_SEARCHED
    for _ in range(MAX_LEVELS):
        inner: defaultdict[object, list[Any]] = defaultdict(list)
        for number, column in enumerate(level):
            for label, part in islice(chain.from_iterable(map(_parts, column)), room):
                inner[number, label].append(part)
                room -= 1
        yield from (level := [*inner.values()])


def _parts(value: Any) -> Iterable[tuple[object, object]]:
    """Return the items of a value with the label None, and its fields with their names."""
    cls = type(value)  # `isinstance` would make a lazy proxy load its target.
    if issubclass(cls, _COLLECTIONS):
        # Copies, since another thread may change a global.
        named = [*islice(value.items(), MAX_SEARCHED)] if issubclass(cls, dict) else []
        return chain(((None, item) for item in [*islice(value, MAX_SEARCHED)]), named)
    if issubclass(cls, Enum):
        return [("name", value.name), ("value", value.value)]
    if is_dataclass(cls):
        return [(one.name, getattr(value, one.name, None)) for one in fields(cls)]
    return [*vars(value).items()] if hasattr(cls, "__pydantic_validator__") else []
