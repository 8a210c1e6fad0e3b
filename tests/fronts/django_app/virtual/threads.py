"""Greenlets in place of threads, because virtual time would not wait for a thread."""

from concurrent.futures import Executor, Future
from contextvars import ContextVar, copy_context

import trio
from greenlet import getcurrent, greenlet

HOST = ContextVar("host", default=None)
"""The simulated host whose code is running; None in the test itself."""


async def run_sync(function, *args, **_):
    """Call a function that may use `wait`. A cancellation ends it, as a kill does."""
    await trio.lowlevel.checkpoint()
    thread = greenlet(function)
    thread.gr_context = copy_context()
    try:
        request = thread.switch(*args)
        while not thread.dead:
            request = thread.switch(await request())
        return request
    finally:
        while not thread.dead:
            thread.throw()


def wait(function, *args):
    """Block until an async function has returned."""
    return getcurrent().parent.switch(lambda: function(*args))


def sleep(seconds):
    wait(trio.sleep, seconds)


class InlineExecutor(Executor):
    """Stays in the caller's greenlet."""

    def submit(self, function, *args):
        future = Future()
        future.set_result(function(*args))
        return future
