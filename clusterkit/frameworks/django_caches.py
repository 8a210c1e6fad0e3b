"""Keeps the number of Django's cache clients and connections small in a node's code.

Django keeps its caches in a context variable, and under asyncio its database connections, too.
An actor keeps these two variables from one message to the next, or each message would connect.

Each entity has a context of its own, and would hold a connection for as long as it is in memory.
So a node's code shares one client, and so one pool of connections, for each `RedisCache`.

The instances of the cache stay apart, since an entity may change the `key_prefix` of its own.
A subclass shares nothing, since it may choose its server or login for each instance.
"""

from __future__ import annotations

import sys
from contextvars import Context, ContextVar
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

from clusterkit.runtime.patches import patch
from clusterkit.runtime.process.variables import KEPT

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.runtime.runtime import Runtime

_runtime: Final[ContextVar[object]] = ContextVar("django_caches", default=None)
_clients: Final[WeakKeyDictionary[Any, dict[object, Any]]] = WeakKeyDictionary()


def share_clients(runtime: Runtime) -> None:
    """Give the node's clients to the caches that are created in the current context."""
    _runtime.set(runtime)
    if runtime.nursery is not None:
        handler = import_module("django.core.cache").CacheHandler
        patch(runtime, handler, "create_connection", _create)
        handler = import_module("django.db").ConnectionHandler
        patch(runtime, handler, "create_connection", _create_kept)


def _create_kept(create: Callable[..., Any], handler: Any, alias: str) -> Any:
    """Create a cache or a connection, and find the variable in which Django will keep it."""
    probe = Context()
    probe.run(handler.__setitem__, "clusterkit_probe", None)
    probe.run(handler.__delitem__, "clusterkit_probe")
    KEPT.update(probe)
    return create(handler, alias)


def _create(create: Callable[..., Any], caches: Any, alias: str) -> Any:
    cache, runtime = _create_kept(create, caches, alias), _runtime.get()
    redis = sys.modules.get("django.core.cache.backends.redis")
    if runtime is not None and redis and type(cache) is redis.RedisCache:
        key = alias, repr(caches.settings[alias])  # a test may override the settings
        clients = _clients.setdefault(runtime, {})
        cache._cache = clients.setdefault(key, cache._cache)  # noqa: SLF001 - no public way
    return cache
