"""Ways into a node's code from outside: middleware, threads and foreign cancellations."""

from __future__ import annotations

import threading

import trio

from clusterkit import Middleware
from clusterkit.errors import ClusterError


def hooked(**hooks):
    return type("Hooked", (Middleware,), hooks)()


async def cancellation_of_another_task():
    """Return the `Cancelled` that a task has raised, as a library may store it."""
    stored = []
    with trio.CancelScope() as scope:
        scope.cancel()
        try:
            await trio.sleep_forever()
        except trio.Cancelled as error:
            stored.append(error)
            raise
    return stored[0]


def from_a_thread(function, *args):
    """Call a function in another thread, which blocks the loop; return its error."""
    errors = []

    def run():
        try:
            function(*args)
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    thread.join()
    return errors[0] if errors else None


def refused(function, *args):
    error = from_a_thread(function, *args)
    assert isinstance(error, ClusterError), repr(error)
    assert "from_thread" in str(error)
