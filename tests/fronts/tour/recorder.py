"""Records which public methods the tour calls. Calls within clusterkit do not count."""

from __future__ import annotations

import importlib
import inspect
import pkgutil
import sys
from contextlib import contextmanager
from functools import cache, cached_property, wraps

import pytest

from clusterkit import aio, entities, runtime
from tests.fronts.tour import api

_calls = set()


def _note(cls, name):
    _calls.update((base, name) for base in cls.__mro__)


class RecordedMember:
    """Stands in a class for a method or property. Other code gets the member itself."""

    def __init__(self, name, member):
        self.name = name
        self.member = member

    def __get__(self, instance, owner):
        own = getattr(instance, "__dict__", {})
        if self.name in own and not isinstance(self.member, property):
            value = own[self.name]
        else:
            value = self.member.__get__(instance, owner)
        user = sys._getframe(1).f_globals.get("__name__", "")
        if instance is None or not user.startswith("tests.fronts.tour"):
            return value
        if isinstance(self.member, property | cached_property):
            _note(owner, self.name)
            return value

        def method(*args, **kwargs):
            _note(owner, self.name)
            return value(*args, **kwargs)

        return method

    def __set__(self, instance, value):
        if isinstance(self.member, property):
            self.member.__set__(instance, value)
        else:  # an object replaces its own method
            vars(instance)[self.name] = value


class hook:  # noqa: N801 - a decorator
    """Marks an override, such as `init`. It counts when the node calls it."""

    names = set()

    def __init__(self, member):
        self.member = member

    def __set_name__(self, owner, name):
        self.names.update((base, name) for base in owner.__mro__)
        function = getattr(self.member, "__func__", self.member)

        def plain(*args):
            _note(owner, name)
            return function(*args)

        async def awaited(*args):
            return await plain(*args)

        method = awaited if inspect.iscoroutinefunction(function) else plain
        method = wraps(function)(method)
        is_static = isinstance(self.member, staticmethod)
        setattr(owner, name, staticmethod(method) if is_static else method)


@cache
def _definitions():
    """Return where each method is defined, and where clusterkit overrides it."""
    # A node imports some subclasses only when it needs them.
    for package in (aio, entities, runtime):
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            importlib.import_module(module.name)
    return {
        (next(base for base in subclass.__mro__ if name in vars(base)), name)
        for cls, name in api.methods() - hook.names
        for subclass in api.with_subclasses(cls)
    }


@contextmanager
def recording():
    """Yield a set, which has the class and name of each call after the block."""
    calls = set()
    _calls.clear()
    with pytest.MonkeyPatch.context() as patch:
        for cls, name in _definitions():
            patch.setattr(cls, name, RecordedMember(name, vars(cls)[name]))
        yield calls
    calls |= _calls
