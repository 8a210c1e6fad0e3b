"""What a twin gets for `import trio`: trio in trio's tasks, and anyio in asyncio's.

A test runs on trio and its actors on asyncio, and both use the same name. Whatever is
not here is trio's own, and fails in a handler as it would for a user.
"""

from __future__ import annotations

import asyncio
from functools import partial

import anyio
import trio

from clusterkit.testing.process_loops import ProcessLoops


def on_asyncio():
    """Whether an asyncio loop runs this code, in a task or as a callback."""
    return asyncio._get_running_loop() is not None


def _either(for_trio, for_asyncio):
    def choose(*args, **kwargs):
        return (for_asyncio if on_asyncio() else for_trio)(*args, **kwargs)

    return choose


sleep = _either(trio.sleep, asyncio.sleep)
sleep_forever = _either(trio.sleep_forever, lambda: asyncio.Event().wait())
current_time = _either(trio.current_time, lambda: asyncio.get_running_loop().time())
open_nursery = _either(trio.open_nursery, anyio.create_task_group)
move_on_after = _either(trio.move_on_after, anyio.move_on_after)
fail_after = _either(trio.fail_after, anyio.fail_after)
CancelScope = _either(trio.CancelScope, anyio.CancelScope)


class Event:
    """An event that tasks of both kinds can set and wait for."""

    def __init__(self):
        self._both = trio.Event(), asyncio.Event()
        self.is_set = self._both[0].is_set
        self.wait = _either(*(event.wait for event in self._both))

    def set(self):
        for event in self._both:
            event.set()


class _Lowlevel:
    checkpoint = staticmethod(
        _either(trio.lowlevel.checkpoint, partial(asyncio.sleep, 0))
    )
    checkpoint_if_cancelled = staticmethod(
        _either(trio.lowlevel.checkpoint_if_cancelled, partial(asyncio.sleep, 0))
    )
    current_task = staticmethod(
        _either(trio.lowlevel.current_task, asyncio.current_task)
    )

    def __getattr__(self, name):
        return getattr(trio.lowlevel, name)


lowlevel = _Lowlevel()

_loops = trio.lowlevel.RunVar("loops")


def run(main, *args, **options):
    """Run as `trio.run` does, with an asyncio loop in its time for the nodes."""

    async def with_loops():
        _loops.set(loops := ProcessLoops())
        async with loops.running():
            return await main(*args)

    return trio.run(with_loops, **options)


def serve(runtime):
    """Let a node use the asyncio loop of this run."""
    _loops.get(ProcessLoops()).serve(runtime)


def __getattr__(name):
    if name == "Cancelled" and on_asyncio():  # `except` looks when the error comes
        return asyncio.CancelledError
    return getattr(trio, name)
