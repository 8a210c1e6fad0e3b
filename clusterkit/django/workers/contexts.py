"""The context variables with which a worker's tasks begin.

Each task gets an empty context, so that its language or Sentry user cannot reach the next task.
Only what belongs to the whole project is copied into it: the prefix of URLs, the caches, and the
settings that Django's setup or the import of the task's module has made (`context_settings.py`).
"""

from __future__ import annotations

import sys
from contextlib import suppress
from contextvars import Context
from typing import TYPE_CHECKING, TypeVar, TypeVarTuple

from django.core.cache import BaseCache, caches
from django.urls import get_script_prefix, set_script_prefix

from clusterkit.django.import_probe import settings_of
from clusterkit.django.workers.context_settings import ContextSettings, current_settings

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")
Ts = TypeVarTuple("Ts")


class Contexts:
    """Runs functions in new contexts. Create it after Django has been set up."""

    def __init__(self) -> None:
        self._prefix, self._caches = get_script_prefix(), _shared_caches()
        self._of_setup = current_settings()
        self._of_modules = dict.fromkeys(sys.modules, self._of_setup)
        # Whether an import has made settings since the setup, and what the imports have set.
        # A later import may then miss those settings; see `import_probe.py`.
        self._has_import_set = False
        self._seen: list[ContextSettings] = []

    def load(self, path: str, function: Callable[[*Ts], T], *args: *Ts) -> T:
        """Call a function that imports a task, and keep the settings of its module."""
        context, module = self._new(path), path.rpartition(".")[0]
        if module in self._of_modules:
            return context.run(function, *args)
        may_miss_settings = self._has_import_set
        try:
            task = context.run(function, *args)
        finally:  # the helpers of a module stay imported even if that module fails
            self._note_imports(path, context, is_task=False)
        self._of_modules[module] = (
            settings_of(module, self._of_setup, self._seen)
            if may_miss_settings
            else context.run(current_settings, self._of_setup)
        )
        return task

    def run(self, path: str, function: Callable[[*Ts], T], *args: *Ts) -> T:
        """Call a function in a new context, and then close the caches of that context.

        `path` is the task's dotted path, which selects the settings. It may be empty.
        """
        context, modules = self._new(path), len(sys.modules)
        try:
            return context.run(function, *args)
        finally:
            if len(sys.modules) != modules:  # the task may have imported a helper
                self._note_imports(path, context, is_task=True)
            if len(self._caches) < len(caches.settings):
                context.run(_close_caches)

    def _new(self, path: str) -> Context:
        # Copying one prepared context would be quicker. But with asgiref 3.8, the copies would
        # share their values.
        context = Context()
        context.run(self._of_modules.get(path.rpartition(".")[0], self._of_setup).apply)
        context.run(set_script_prefix, self._prefix)
        for alias, cache in self._caches.items():
            context.run(caches.__setitem__, alias, cache)
        return context

    def _note_imports(self, path: str, context: Context, *, is_task: bool) -> None:
        """Note what a context has gained since it was new."""
        before = self._new(path).run(current_settings, self._of_setup)
        after = context.run(current_settings, self._of_setup)
        values = after.changes_since(before)
        if (seen := ContextSettings(None, after.numpy, values)) not in self._seen:
            self._seen.append(seen)
        self._has_import_set |= (
            repr(after.decimals) != repr(before.decimals)
            or after.numpy != before.numpy
            or bool(values and not is_task)  # many tasks set their own, as for a log
        )


def _shared_caches() -> dict[str, BaseCache]:
    """Return the caches that all tasks of this worker share.

    Those are the caches that have no way to disconnect, such as `RedisCache`. A new instance for
    each task would leave a connection open each time.

    A cache that can be closed is not shared, because a shared memcached client would avoid a
    restarted server for a minute. Nor is a cache with async methods of its own: its client belongs
    to one event loop, and each task has a new loop.
    """
    shared = {}
    for alias in caches:
        # A cache that cannot be built must not stop the worker. A task that uses it gets the error.
        with suppress(Exception):
            kind = type(cache := caches[alias])
            names = "close", "aclose", "aget"
            if all(getattr(kind, name) is getattr(BaseCache, name) for name in names):
                shared[alias] = cache
    return shared


def _close_caches() -> None:
    for cache in caches.all(initialized_only=True):
        with suppress(Exception):  # the task's outcome is stored already
            cache.close()
