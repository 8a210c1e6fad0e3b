"""`create_cluster` and `create_client` for programs without an event loop."""

from __future__ import annotations

from contextlib import contextmanager
from functools import wraps
from threading import Lock
from typing import TYPE_CHECKING, ParamSpec, TypeVar

from clusterkit.blocking.bridge import Bridge, OnThreads
from clusterkit.blocking.client import BlockingClient
from clusterkit.blocking.node import BlockingNode
from clusterkit.bridge.creation import make_thread
from clusterkit.bridge.loop_on_demand import with_loop_on_demand
from clusterkit.bridge.requests import BridgeRequest
from clusterkit.client import creation as client_creation
from clusterkit.node import creation

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextlib import AbstractAsyncContextManager, AbstractContextManager

    from clusterkit.bridge.thread import NodeThread
    from clusterkit.node.messaging import Messaging

P = ParamSpec("P")
F = TypeVar("F")


def start(thread: NodeThread) -> Callable[[], None]:
    """Start a node's thread.

    Returns:
        A function that waits until the node runs, or raises the error of its start.
    """
    started, ended, waiting = BridgeRequest(), BridgeRequest(), Lock()
    waiting.acquire()

    def on_start() -> None:  # in the node's thread, where an actor may start a loop
        if started.error is None and thread.runtime.binding is None:
            thread.runtime.foreign = OnThreads(thread.runtime.thread)
        waiting.release()

    started.on_done = on_start
    ended.on_done = lambda: None
    thread.start(started, ended)

    def wait() -> None:
        try:
            waiting.acquire()
        except BaseException:  # Ctrl-C
            thread.close()
            raise
        started.outcome()

    return wait


def _blocking(
    create: Callable[P, AbstractAsyncContextManager[Messaging]],
    facade: Callable[[Bridge], F],
) -> Callable[P, AbstractContextManager[F]]:
    """Turn trio's `create` into a plain context manager that yields a `facade`."""

    @wraps(create)
    @contextmanager
    def created(*args: P.args, **options: P.kwargs) -> Iterator[F]:
        thread = make_thread(create, *args, **with_loop_on_demand(options))
        wait = start(thread)
        wait()
        try:
            yield facade(Bridge(thread))
        finally:
            thread.close()
        if thread.cause is not None:
            raise thread.cause

    return created


create_cluster = _blocking(creation.create_cluster, BlockingNode)
create_cluster.__doc__ = """Run a node in its own thread, for the length of a `with` block.

    See `clusterkit.create_cluster` for the arguments. When the first `aio.GenServer`
    starts, the node adds an asyncio loop to its thread.
    """

create_client = _blocking(client_creation.create_client, BlockingClient)
create_client.__doc__ = """Run a client in its own thread, for the length of a `with` block.

    See `clusterkit.create_client` for the arguments.
    """
