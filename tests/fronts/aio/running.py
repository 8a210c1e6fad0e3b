"""Helpers for tests of nodes that run in a thread of their own."""

from __future__ import annotations

import asyncio
import functools
import os
import threading

import pytest

from clusterkit import GenServer, call, cast, stream

COOKIE = f"test-{os.getpid()}"
HERE = {"port": 0, "cookie": COOKIE}

UVLOOP = bool(os.environ.get("CLUSTERKIT_TEST_UVLOOP"))

in_thread_and_loop = pytest.mark.usefixtures("run_in")
"""The `pytestmark` of a module whose tests run with both values of `run_in`."""

in_thread = pytest.mark.parametrize("run_in", ["thread"], indirect=True)
"""Marks a test there that holds one thread while the other goes on, or has no loop."""


def on_asyncio(test):
    """Let a test run in asyncio; pytest-trio would run an async one on trio.

    With `UVLOOP` it runs on uvloop.
    """

    @functools.wraps(test)
    def run(*args, **kwargs):
        async def limited():
            async with asyncio.timeout(60):
                await test(*args, **kwargs)

        if UVLOOP:
            import uvloop

            uvloop.run(limited())
        else:
            asyncio.run(limited())

    return pytest.mark.either_loop(run)


async def until(condition):
    """Look again and again until `condition()` is true."""
    while not condition():
        await asyncio.sleep(0.001)


class Gate:
    """Holds the thread that passes it until it is opened."""

    def __init__(self):
        self.reached = threading.Event()
        self._opened = threading.Event()

    def hold(self):
        self.reached.set()
        assert self._opened.wait(60)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._opened.set()


class Store(GenServer):
    """Keeps a dict and can hold the node's thread."""

    def __init__(self, gate=None):
        self.values = {}
        self.gate = gate

    @call
    async def put(self, key, value):
        self.values[key] = value
        return len(self.values)

    @call
    async def read(self):
        return self.values

    @call
    async def hold(self):
        self.gate.hold()

    @call
    async def fail(self):
        raise ValueError("no")

    @cast
    async def note(self, key):
        self.values[key] = True

    @stream
    async def double(self, numbers):
        async for number in numbers:
            await numbers.send({"twice": number["n"] * 2})
        return "done"
