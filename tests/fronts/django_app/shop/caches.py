"""Backends that treat their connections as the clients of Redis and memcached do."""
# ruff: noqa: TID251

import asyncio
from pathlib import Path

from django.core.cache.backends.dummy import DummyCache

connections = []
"""The class of the cache for each connection that this process has left open."""


class Redis(DummyCache):
    """It has no way to disconnect."""

    is_connected = False

    def get(self, *_):
        if not self.is_connected:
            self.is_connected = True
            connections.append(type(self).__name__)


class Memcached(Redis):
    """Once it has found its server down, it does not try again, even after `close`."""

    has_given_up = False

    def get(self, *_):
        self.has_given_up |= Path("down").exists()
        if self.has_given_up:
            raise ConnectionError("all servers seem to be down")
        super().get()

    def close(self, **_):
        if self.is_connected:
            self.is_connected = False
            connections.remove(type(self).__name__)


class Async(DummyCache):
    """Its client belongs to the first event loop that uses it."""

    loop = None

    async def aget(self, *_):
        self.loop = self.loop or asyncio.get_running_loop()
        assert self.loop is asyncio.get_running_loop()


class ClosingAsync(Async):
    async def aclose(self, **_):
        self.loop = None


class Misconfigured(DummyCache):
    """It makes its client when it is first used or closed."""

    def close(self, **_):
        raise TypeError("an unknown option")
