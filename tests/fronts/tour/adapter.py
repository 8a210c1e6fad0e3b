"""Lets code that is written for asyncio use the objects of trio and of blocking code.

An adapter changes only where `await` stands. It calls the front's own method once, and
passes on its result or error. On asyncio the stops get the objects themselves.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from functools import partial

from clusterkit.actors.proxy import Proxy
from tests.fronts.tour import api

# fmt: off
NOT_AWAITED = {
    "ref", "entity", "pool", "proxy", "events", "stream", "lock", "semaphore", "table",
    "find_all",
    "within", "idempotent", "subscribe", "to_send", "end", "fail", "next_nowait",
    "values", "items", "Store.keys", "Table.keys", "Ref.cast_nowait",
}
# fmt: on
END = object()


def without_loop(coroutine):
    """Run a coroutine that only blocks."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("blocking code has waited for an event loop")


def original(thing):
    """Return the front's own object."""
    return thing._target if isinstance(thing, Adapter) else thing


class Adapter:
    def __init__(self, target, relay=None):
        self._target = target
        self._relay = relay

    def __repr__(self):
        return repr(self._target)

    def __getattr__(self, name):
        member = getattr(self._target, name)
        if not callable(member):
            return self._adapted(member)
        names = {name, f"{api.role_of(type(self._target))}.{name}"}
        if names & NOT_AWAITED and "Channels.subscribe" not in names:
            return lambda *args, **kwargs: self._adapted(member(*args, **kwargs))
        return partial(self._call, member)

    def _adapted(self, value):
        if isinstance(value, Proxy | Iterator) or api.differs_by_front(type(value)):
            return type(self)(value, self._relay)
        return value


class TrioAdapter(Adapter):
    """Lets the methods be awaited that are plain functions on trio."""

    async def _call(self, method, /, *args, **kwargs):
        result = method(*map(original, args), **kwargs)
        return self._adapted(await result if inspect.isawaitable(result) else result)

    def __aenter__(self):
        return self._call(self._target.__aenter__)

    def __aexit__(self, *error):
        return self._target.__aexit__(*error)

    def __aiter__(self):
        return aiter(self._target)

    def __anext__(self):
        return anext(self._target)


class BlockingAdapter(Adapter):
    """Blocks at each `await`, and turns async hooks into plain functions.

    A handler must not block, so it has a `relay` that makes the calls in another thread.
    """

    async def _call(self, method, /, *args, **kwargs):
        def run():
            return method(*map(_blocking_argument, args), **kwargs)

        return self._adapted(await self._relay(run) if self._relay else run())

    def __aenter__(self):
        return self._call(self._target.__enter__)

    def __aexit__(self, *error):
        return self._call(self._target.__exit__, *error)

    def __aiter__(self):
        return self._adapted(iter(self._target))

    async def __anext__(self):
        if (item := await self._call(next, self._target, END)) is END:
            raise StopAsyncIteration
        return item


def _blocking_argument(value):
    # A stop defines its hooks in its body. Other async functions name handlers.
    if inspect.iscoroutinefunction(value) and "<locals>" in value.__qualname__:
        return lambda *args: without_loop(value(*args))
    return original(value)
