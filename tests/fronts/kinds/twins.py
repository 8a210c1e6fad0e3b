"""Twins of test modules: the same code, run again with the actors of `clusterkit.aio`.

A twin differs from its original only in what its `import` statements give:

- `GenServer`, the three classes of entities and `Supervisor` are those of `clusterkit.aio`.
- Each node gets the asyncio loop of the simulator, which goes by trio's clock.
- `trio` is `either`.
- A module below `tests` is its twin, so the actors that tests share change, too.
"""

from __future__ import annotations

import builtins
import dataclasses
import functools
import importlib.util

import trio

import clusterkit
from clusterkit import aio
from clusterkit.cluster.platform import Platform
from tests.fronts.kinds import either

_platform = functools.partial(Platform, observe=either.serve)


def _create_cluster(*args, platform=None, **options):
    return clusterkit.create_cluster(*args, platform=platform or _platform(), **options)


REPLACED = {
    "GenServer": (clusterkit.GenServer, aio.GenServer),
    "Entity": (clusterkit.Entity, aio.Entity),
    "StatefulEntity": (clusterkit.StatefulEntity, aio.StatefulEntity),
    "DurableEntity": (clusterkit.DurableEntity, aio.DurableEntity),
    "Supervisor": (clusterkit.Supervisor, aio.Supervisor),
    "Platform": (Platform, _platform),
    "create_cluster": (clusterkit.create_cluster, _create_cluster),
}


class _Replacing:
    """A module of clusterkit, as a twin sees it."""

    def __init__(self, module):
        self._module = module

    def __getattr__(self, name):
        found = getattr(self._module, name)
        old, new = REPLACED.get(name, (None, None))
        return new if found is old else found


def _import(name, globals=None, locals=None, fromlist=(), level=0):
    module = builtins.__import__(name, globals, locals, fromlist, level)
    package = module.__name__.partition(".")[0]
    if module is trio:
        return either
    if module is trio.lowlevel:
        return either.lowlevel
    if package == "clusterkit":
        return _Replacing(module)
    if package == "tests" and not hasattr(module, "__path__"):
        return module if module.__package__ == __package__ else twin_of(module)
    return module


@functools.cache
def twin_of(module):
    """Run the code of a module again, and return the result."""

    def build_class(body, name, *bases, **options):
        # An error arrives as the first class with its code, so there must be only one.
        first = vars(module).get(body.__qualname__)
        is_error = isinstance(first, type) and issubclass(first, BaseException)
        if is_error and not dataclasses.is_dataclass(first):
            return first
        built = builtins.__build_class__(body, name, *bases, **options)
        if is_error:  # the decorator refuses a class that it has seen
            built.code += "_twin"
        return built

    twin = importlib.util.module_from_spec(module.__spec__)
    changed = {"__import__": _import, "__build_class__": build_class}
    twin.__builtins__ = vars(builtins) | changed
    module.__spec__.loader.exec_module(twin)
    return twin
