"""Lets a test use the objects of another Python process as if they were its own.

Django's settings hold for a whole process, so the tests never set Django up in pytest's.
Plain data crosses the pipe as a copy, and any other object as a `Remote`.
"""

import traceback
from datetime import datetime, timedelta
from enum import Enum
from importlib import import_module
from multiprocessing.connection import Connection
from operator import call, eq, getitem
from types import SimpleNamespace as Handle

PLAIN = {type(None), bool, int, float, str, bytes, datetime, timedelta}


class RaisedError(Exception):
    """An error in the other process. Its text begins with the name of the error's class."""


def _map(value, convert):
    if type(value) in {list, tuple}:
        return type(value)(_map(item, convert) for item in value)
    if type(value) is dict:
        return {key: _map(item, convert) for key, item in value.items()}
    return value if type(value) in PLAIN else convert(value)


class Remote:
    """An object in the process that runs `serve`. Number 0 imports a module there."""

    def __init__(self, pipe, number=0):
        self._pipe, self._number = pipe, number

    def __getattr__(self, name):
        if name.startswith("_"):
            raise AttributeError(name)
        return self._ask(getattr, name)

    def __call__(self, *args, **kwargs):
        return self._ask(call, *args, **kwargs)

    def __getitem__(self, key):
        return self._ask(getitem, key)

    def __eq__(self, other):
        return self._ask(eq, other)

    __hash__ = None

    def __enter__(self):
        return self._ask(getattr, "__enter__")()

    def __exit__(self, *_):
        self._ask(getattr, "__exit__")(None, None, None)

    def _ask(self, function, /, *args, **kwargs):
        def handle_of(it):
            return Handle(number=it._number) if isinstance(it, Remote) else it

        self._pipe.send((function, *_map(((self, *args), kwargs), handle_of)))
        error, value = self._pipe.recv()
        if error:
            raise RaisedError(error)
        return _map(value, lambda handle: Remote(self._pipe, handle.number))


def serve(descriptor):
    """Answer the requests of `Remote`s, until this process is killed."""
    objects = [import_module]

    def object_of(it):
        return objects[it.number] if isinstance(it, Handle) else it

    def handle_of(it):
        if isinstance(it, Enum):
            return it.value
        objects.append(it)
        return Handle(number=len(objects) - 1)

    with Connection(descriptor) as pipe:
        while True:
            function, args, kwargs = pipe.recv()
            try:
                value = function(*_map(args, object_of), **_map(kwargs, object_of))
            except Exception as error:
                text = f"{type(error).__name__}: {error}\n\n{traceback.format_exc()}"
                pipe.send((text, None))
            else:
                pipe.send((None, _map(value, handle_of)))
