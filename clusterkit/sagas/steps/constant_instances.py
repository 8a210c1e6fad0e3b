"""Finds the instances of a dataclass or model that are constants of the program's modules.

The search of `entities/constants.py` runs for each kind, so a real node cuts it short, and it
starts from the entity's class. But `plan is FREE` must not depend on the size of the program, or on
where `FREE` is defined. So this search starts from all modules, and skips only huge tables. In
return it runs only for a class that a step would otherwise copy, and visits each module once. So
it misses what a module or a cache gains later.
"""

from __future__ import annotations

import gc
import sys
from collections import deque
from functools import lru_cache
from types import MappingProxyType, ModuleType, SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

from clusterkit.entities.constants import LIBRARIES
from clusterkit.sagas.steps.copier import within
from clusterkit.values.mutable import instance_fields

if TYPE_CHECKING:
    from clusterkit.entities.activation import Activation

MOST_ENTRIES: Final = 50_000
"""The search skips an object with more references, since it holds up the whole node meanwhile."""

_HOLDERS: Final = (
    *(dict, list, tuple, set, frozenset, deque),
    *(MappingProxyType, SimpleNamespace),
)


class _ConstantInstances:
    """What the modules hold of one class: in globals, containers, classes and their instances."""

    def __init__(self, cls: type, entity_module: str) -> None:
        self._cls = cls
        self._packages = {_package_of(cls.__module__), _package_of(entity_module)}
        self._found: dict[int, object] = {}
        self._searched: dict[str, ModuleType] = {}
        self._newest = ""

    def current(self) -> dict[int, object]:
        """Return the instances by `id`, after a search of the modules that are new."""
        # Comparing all modules would take longer than the rest of a step's copy.
        newest, searched = self._newest, self._searched
        is_same = sys.modules.get(newest) is searched.get(newest)
        if not is_same or len(sys.modules) != len(searched):
            modules = sys.modules.copy()
            self._search(
                [
                    object.__getattribute__(module, "__dict__")  # loads no lazy module
                    for name, module in modules.items()
                    if module is not searched.get(name)
                    and _package_of(name) not in sys.stdlib_module_names
                    and _package_of(name) != "clusterkit"
                    and issubclass(type(module), ModuleType)
                ]
            )
            self._searched, self._newest = modules, next(reversed(modules))
        return self._found

    def _search(self, level: list[Any]) -> None:
        """Follow references as the garbage collector does, which runs no code of the program."""
        seen: dict[int, object] = {}
        is_entered: dict[int, bool] = {}  # by `id`, since a class may lack a hash
        while level:
            following = []
            for value in filter(gc.is_tracked, level):
                cls = type(value)
                if cls is self._cls:
                    self._found[id(value)] = value
                owner = value if issubclass(cls, type) else cls
                if id(owner) not in is_entered:
                    is_entered[id(owner)] = self._holds_constants(owner)
                if is_entered[id(owner)] and id(value) not in seen:
                    seen[id(value)] = value
                    if len(held := gc.get_referents(value)) <= MOST_ENTRIES:
                        following += held
            level = following

    def _holds_constants(self, cls: type) -> bool:
        """Return whether to look into a class and its instances.

        The objects of libraries are left out, since a node or a loop leads to all live data.
        """
        if issubclass(cls, _HOLDERS):
            return True
        name = str(getattr(cls, "__module__", ""))
        if (package := _package_of(name)) == "clusterkit":
            return False
        if package in self._packages:
            return True
        file = getattr(sys.modules.get(name), "__file__", None)
        return isinstance(file, str) and not file.startswith(LIBRARIES)


_of_class: Final = lru_cache(256)(_ConstantInstances)


def without_constants(activation: Activation, instances: list[Any]) -> list[Any]:
    """Return those of some instances of one class that are no constants."""
    cls: Any = type(instances[0])
    of_modules = _of_class(cls, activation.kind.cls.__module__).current()
    of_kind = activation.constants  # with what a factory gives to the entity
    others = []
    for instance in instances:
        if (key := id(instance)) in of_modules or key in of_kind.places:
            # An update may put it into the state, which must not share its parts.
            of_kind.add(instance, within(instance, instance_fields))
        else:
            others.append(instance)
    return others


def _package_of(module: str) -> str:
    return module.partition(".")[0]
