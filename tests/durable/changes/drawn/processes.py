"""Lets the nodes of one simulation run different releases of a module.

A process has one table of the classes that travel. Here each release has its own, and the table
is exchanged before each step of a task, by the release that has started the task's node.
"""

from __future__ import annotations

import sys
from contextlib import contextmanager
from contextvars import ContextVar
from types import ModuleType

import trio

from clusterkit.values.classes import registration
from clusterkit.values.classes.annotated_classes import AnnotatedClasses

MODULE = "drawn_shop"
TABLES = (
    "_registered",
    "_names",
    "_annotated",
    "_annotated_entries",
    "_versions",
    "derived",
)

current = ContextVar("current", default=None)


class Imports(trio.abc.Instrument):
    """Keeps the tables of the releases. Its block restores those that it has found."""

    def __init__(self):
        self.active = self.outside = Image()

    def __enter__(self):
        trio.lowlevel.add_instrument(self)
        return self

    def __exit__(self, *_):
        trio.lowlevel.remove_instrument(self)
        self.switch(None)
        del sys.modules[MODULE]

    def before_task_step(self, task):
        self.switch(task.context.get(current))

    def switch(self, image):
        image = image or self.outside
        if image is not self.active:
            self.active.tables = {name: getattr(registration, name) for name in TABLES}
            vars(registration).update(image.tables)
            sys.modules[MODULE], self.active = image.module, image

    @contextmanager
    def running(self, image):
        """Run a block, and the tasks that it starts, as a process of a release."""
        token = current.set(image)
        self.switch(image)
        try:
            yield
        finally:
            current.reset(token)
            self.switch(current.get())


class Image:
    """The module of a release, and its tables, which begin with the package's own classes."""

    def __init__(self):
        self.module = ModuleType(MODULE)
        self.tables = {name: {} for name in TABLES} | {"_annotated": AnnotatedClasses()}
        for name in TABLES[:2]:
            entries = getattr(registration, name).items()
            ours = (e for e in entries if e[1].cls.__module__.startswith("clusterkit."))
            self.tables[name] = dict(ours)
