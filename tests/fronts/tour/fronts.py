"""The fronts: how each runs a program, opens nodes and clients, and waits."""

# ruff: noqa: TID251

import asyncio
import inspect
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache

import trio
import uvloop

import clusterkit
from clusterkit import aio, blocking
from tests.fronts.tour.adapter import (
    BlockingAdapter,
    TrioAdapter,
    original,
    without_loop,
)

PATIENCE = 30


@dataclass(frozen=True)
class Front:
    """`program` and `handler` name the API that each has: trio, aio or blocking."""

    name: str
    run: Callable
    program: str
    handler: str

    def kind(self, cls):
        """Return a class of actors, as this front runs it."""
        return _on_asyncio(cls) if self.handler == "aio" else cls


FRONTS = [
    # By default a node runs in the loop if it has actors on asyncio, or else in a thread.
    Front("in_loop", asyncio.run, "aio", "aio"),
    Front("in_thread", asyncio.run, "aio", "trio"),
    Front("uvloop", uvloop.run, "aio", "aio"),
    Front("trio", lambda program: trio.run(lambda: program), "trio", "trio"),
    Front("blocking", without_loop, "blocking", "aio"),
]
MODULES = {"trio": clusterkit, "aio": aio, "blocking": blocking}
ADAPTERS = {"trio": TrioAdapter, "aio": original, "blocking": BlockingAdapter}


@cache
def _on_asyncio(cls):
    names = ("Supervisor", "DurableEntity", "StatefulEntity", "Entity", "GenServer")
    base = next(name for name in names if issubclass(cls, getattr(clusterkit, name)))
    return type(cls.__name__, (cls, getattr(aio, base)), {"__module__": cls.__module__})


def relayed(node, executor):
    """Return a node of the program for a handler that runs in another thread."""

    async def relay(function):
        future = executor.submit(function)
        if trio.lowlevel.in_trio_task():
            return await trio.to_thread.run_sync(future.result)
        return await asyncio.wrap_future(future)

    node = original(node)
    return BlockingAdapter(getattr(node, "blocking", node), relay)


async def sleep(seconds):
    """Sleep in the way of the calling code."""
    if trio.lowlevel.in_trio_task():
        await trio.sleep(seconds)
    elif asyncio._get_running_loop():
        await asyncio.sleep(seconds)
    else:
        time.sleep(seconds)  # noqa: ASYNC251 - there is no loop


async def until(look, *expected):
    """Wait until `look`, plain or async, returns the expected value, or any true one."""
    deadline = time.monotonic() + PATIENCE
    while True:
        if inspect.isawaitable(found := look()):
            found = await found
        if found == expected[0] if expected else found:
            return found
        assert time.monotonic() < deadline, f"it is still {found!r}"
        await sleep(0.005)
