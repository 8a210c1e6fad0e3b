"""Tells what refers to the parts of a state, by the references that the garbage collector sees.

A walk stays within one entity's own objects and frames. It enters no part, constant, class,
module or service of the node. Every count is taken through a list, because the count of a
variable depends on the version of Python.
"""

from __future__ import annotations

import builtins
import gc
import sys
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Generator
from contextvars import Context
from functools import lru_cache
from itertools import filterfalse
from types import CodeType, ModuleType
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.values.mutable import LEAVES

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

    from clusterkit.entities.activation import Activation

LISTED: Final = max(map(sys.getrefcount, [bytearray()]))
"""The reference count of an object that only the counted list refers to."""

MOST_OBJECTS: Final = 20_000
"""The most objects that a walk enters, beside a few for each part of the state."""

_SHARED: Final = ("clusterkit.", "trio.", "logging.")
_HOLDERS: Final = tuple, BaseException, Awaitable, AsyncIterator, Generator
_OF_HANDLERS: Final = ("clusterkit.aio.", "clusterkit.runtime.streams.")


class References:
    """The walks for one check of an entity's state.

    Args:
        activation: The entity.
        parts: The ids of the parts of its state.
    """

    def __init__(self, activation: Activation, parts: Collection[int]) -> None:
        self._activation = activation
        self._most = MOST_OBJECTS + 4 * len(parts)
        self._is_constant = activation.constants.places.__contains__
        binding = activation.runtime.binding
        shared = activation.server, vars(builtins), binding, binding and binding.loop
        self._ends = {*parts, *map(id, shared)}

    def reached_from(self, roots: list[Any]) -> Counter[int]:
        """Count the references from a list, and from all that it leads to."""
        return self._walk([roots], self._ends)[0]

    def reaches_too_much(self, roots: list[Any]) -> bool:
        """Return whether a list leads to more objects than a walk enters."""
        return len(self._walk([roots], self._ends)[1]) >= self._most

    def owned_by(self, roots: Sequence[Any], own: Iterable[int] = ()) -> Counter[int]:
        """Count the references from some variables, and from all that belongs to them alone.

        Args:
            roots: The value of each variable.
            own: The ids of objects that count even if something else holds them, too.
        """
        counts, entered = self._walk([roots], self._ends)
        counts.update(map(id, roots))
        totals = [*map(sys.getrefcount, entered)]
        ends = self._ends.union(own)
        foreign = [
            each
            for each, total in zip(entered, totals, strict=True)
            if total - LISTED > counts[id(each)] and id(each) not in ends
        ]
        counts.subtract(self._walk(foreign, ends)[0])
        return counts

    def held_by_running_code(self, wanted: set[int]) -> set[int]:
        """Return the wanted parts that a running handler or task can reach.

        If that code reaches too many objects to tell, return all of them.
        """
        missing, budget = {*wanted}, self._most
        for code in _running_code(self._activation):
            counts, entered = self._walk([[code]], self._ends)
            missing.difference_update(counts)
            budget -= len(entered)
            if not missing or budget <= 0:
                return wanted
        return wanted - missing

    def _walk(self, level: list[Any], ends: set[int]) -> tuple[Counter[int], list[Any]]:
        """Return the references below some objects, and the further objects that have them."""
        counts: Counter[int] = Counter()
        entered: list[Any] = []
        seen = {*map(id, level)}
        while level and len(entered) < self._most:
            found = gc.get_referents(*level)
            counts.update(map(id, found))
            by_id = dict(zip(map(id, found), found, strict=True))
            new = by_id.keys() - ends - seen
            seen |= new
            private = filterfalse(self._is_constant, new)
            level = [*filter(is_entered, map(by_id.get, private))]
            entered += level
        return counts, entered


def is_entered(value: Any) -> bool:
    """Return whether a walk enters an object."""
    cls: Any = type(value)
    return "__builtins__" not in value if cls is dict else _is_private(cls)


@lru_cache(maxsize=1024)
def _is_private(cls: Any) -> bool:
    """Return whether the instances of a class may belong to one entity, and hold its parts."""
    if cls in LEAVES or issubclass(cls, type | ModuleType | CodeType | Context):
        return False
    module = str(cls.__module__)
    if issubclass(cls, _HOLDERS) or module.startswith(_OF_HANDLERS):
        return True
    is_channel = module.startswith("trio") and cls.__name__.startswith("Memory")
    return is_channel or not f"{module}.".startswith(_SHARED)


def _running_code(activation: Activation) -> Iterator[object]:
    """Yield what the entity's handlers and tasks run with, except the handler that ends now."""
    tasks: list[trio.lowlevel.Task | None] = [activation.task]
    for run in activation.tasks.runs if activation.tasks else ():
        yield run.arguments  # it may not have begun yet
        tasks.append(run.task)
    current = trio.lowlevel.current_task()
    while tasks:
        if (task := tasks.pop()) is None:
            continue
        if task is not current:
            yield task.coro
        for nursery in task.child_nurseries:
            tasks += nursery.child_tasks
    binding = activation.runtime.binding
    if binding and (begun := binding.begun_tasks.get(id(activation.server))):
        begun -= [each for each in begun if each.done()]  # a program may keep those
        yield from [*begun]
