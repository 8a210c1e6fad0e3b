"""`create_cluster` and `create_client` for asyncio."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from contextlib import asynccontextmanager, suppress
from inspect import isroutine
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from clusterkit.actors import server
from clusterkit.actors.runner import class_of
from clusterkit.aio.actors import GenServer
from clusterkit.aio.bridge import AsyncioReferences, Bridge
from clusterkit.aio.callback_queue import CallbackQueue, RequestWaiter
from clusterkit.aio.client import AioClient
from clusterkit.aio.node import AioNode
from clusterkit.aio.same_thread.guest import Guest, prepare_thread
from clusterkit.aio.same_thread.loop_binding import binding_of
from clusterkit.bridge.creation import make_thread
from clusterkit.bridge.requests import BridgeRequest
from clusterkit.client import creation as client_creation
from clusterkit.config import DEFAULT_PFACTOR, DEFAULT_WEIGHT
from clusterkit.errors import ConfigError
from clusterkit.introspection import returned_classes
from clusterkit.node import creation

if TYPE_CHECKING:
    import os
    from collections.abc import AsyncIterator, Callable, Iterable, Sequence
    from contextlib import AbstractAsyncContextManager

    from clusterkit.actors.entity import Entities
    from clusterkit.actors.middleware import Middleware
    from clusterkit.bridge.thread import NodeThread
    from clusterkit.cluster.platform import Platform
    from clusterkit.config import Config
    from clusterkit.discovery.source import Source
    from clusterkit.net.tls.config import Tls, TlsContexts
    from clusterkit.node.creation import ActorFactory
    from clusterkit.node.messaging import Messaging

F = TypeVar("F")


def create_cluster(
    name: str,
    host: str | None = None,
    port: int = 7022,
    *,
    cookie: str | bytes | os.PathLike[str] | Sequence[str | bytes] | None = None,
    ring: str = "ring",
    actors: Mapping[str, ActorFactory] | None = None,
    entities: Entities | None = None,
    seeds: Iterable[str] = (),
    discover: bool | Source | Iterable[Source] = False,
    state: str | os.PathLike[str] | None = None,
    store: str | os.PathLike[str] | None = None,
    advertise: str | None = None,
    on_exit: Literal["stay", "leave"] | None = None,
    rfactor: int = DEFAULT_WEIGHT,
    pfactor: int = DEFAULT_PFACTOR,
    config: Config | None = None,
    tls: Tls | TlsContexts | None = None,
    middleware: Iterable[Middleware] = (),
    platform: Platform | None = None,
    run_in: Literal["loop", "thread"] | None = None,
) -> AbstractAsyncContextManager[AioNode]:
    """Run a node for the length of an `async with` block.

    See `clusterkit.create_cluster` for the other arguments.

    With `run_in="loop"` the node runs in this asyncio loop. Actors on asyncio need that,
    and a call costs far less. With `run_in="thread"` the node has a thread of its own. The
    default is "loop" if `actors` or `entities` has an `aio.GenServer`, and "thread"
    otherwise. Such an actor may be given as a class, an instance, a `partial`, or a
    function whose return annotation names the class.

    Code that blocks the loop also stops a node that runs in it, and the renewals of its
    locks. After about 4 s the other members declare the node dead, until the loop runs
    again. A node in a thread goes on, unless C code holds the GIL.

    While a node or client runs in a loop, you cannot use `trio.run` or a `@simulated` test
    in that loop's thread. `node.blocking` works only from other threads. Signals stay with
    the program: under `asyncio.run`, Ctrl-C leaves the block and runs `terminate`. Without
    epoll, as on macOS, calls cost more.

    If the node dies, as when another process takes its name, the block is cancelled and
    raises the reason. uvicorn keeps serving without the node, and each call raises
    `NodeDown`.

    Raises:
        ConfigError: `run_in` is "thread", and an actor needs the loop. Or it is "loop", and
            trio is already running in this thread for something other than a node of this
            loop.
    """
    return _running(creation.create_cluster, AioNode, **locals())


def create_client(
    name: str,
    *,
    nodes: Iterable[str],
    cookie: str | bytes | os.PathLike[str] | Sequence[str | bytes] | None = None,
    config: Config | None = None,
    tls: Tls | TlsContexts | None = None,
    middleware: Iterable[Middleware] = (),
    platform: Platform | None = None,
    run_in: Literal["loop", "thread"] | None = None,
) -> AbstractAsyncContextManager[AioClient]:
    """Run a client for the length of an `async with` block.

    See `clusterkit.create_client` for the other arguments.

    With `run_in="loop"` the client runs in this asyncio loop, where a call costs far less.
    Nodes keep its connections while that loop is blocked for up to 30 seconds. By default
    the client runs in its own thread.

    Raises:
        ConfigError: `run_in` is "loop", and trio is already running in this thread for
            something other than a node of this loop.
    """
    return _running(client_creation.create_client, AioClient, **locals())


@asynccontextmanager
async def _running(
    create: Callable[..., AbstractAsyncContextManager[Messaging]],
    facade: Callable[[Bridge], F],
    /,
    run_in: object,
    **options: Any,
) -> AsyncIterator[F]:
    """Run a node or client for the length of an `async with` block.

    Args:
        create: The trio version of `create_cluster` or `create_client`.
        facade: `AioNode` or `AioClient`. It wraps a node that has its own thread.
        run_in: "loop", "thread" or None, as for `create_cluster`.
        options: The arguments of `create`.
    """
    thread: NodeThread
    if _runs_in_loop(run_in, options):
        await prepare_thread()  # waits until trio can run in this loop
        thread = Guest(create, options)  # a node that runs in this loop
    else:
        thread = make_thread(create, **options)
    block = _Block(thread)
    await block.start()
    try:
        # A node has a binding if it shares its thread with an asyncio loop.
        if (binding := binding_of(thread.runtime)) is not None:
            yield binding.facade
        else:
            bridge = Bridge(thread)
            # References use this when they are called from outside the node's thread.
            thread.runtime.foreign = AsyncioReferences(bridge)
            yield facade(bridge)
    finally:
        await block.end()
    block.check()


class _Block:
    """Ties a node to its `async with` block, and cancels the block if the node dies."""

    def __init__(self, thread: NodeThread) -> None:
        self._thread = thread
        self._callbacks = callbacks = CallbackQueue(asyncio.get_running_loop())
        self._task = asyncio.current_task()
        self._is_open = self._was_cancelled = False
        self._ended = RequestWaiter(callbacks)
        thread.loop = callbacks.loop

    async def start(self) -> None:
        """Start the node; return when it runs."""
        started, ended = BridgeRequest(), BridgeRequest()
        waiter = RequestWaiter(self._callbacks)
        started.on_done, ended.on_done = waiter.notify, self._notify_end
        self._thread.start(started, ended)
        try:
            await waiter.future
        except asyncio.CancelledError:
            with suppress(asyncio.CancelledError):  # the first one goes on
                await self.end()
            raise
        started.outcome()
        self._is_open = True
        if self._ended.is_notified:  # the node died right after its start
            self.check()

    def _notify_end(self) -> None:
        self._ended.notify()
        self._callbacks.put(self._on_end)

    def _on_end(self) -> None:
        """Cancel the block if the node has died, since it can do nothing any more."""
        if self._is_open and self._task is not None:
            self._was_cancelled = self._task.cancel()

    async def end(self) -> None:
        """End the node, even if the task is cancelled meanwhile."""
        self._is_open = False
        if self._thread.is_forked:  # a forked child leaves the block; the node runs on
            return
        if isinstance(self._thread, Guest) and self._callbacks.loop.is_closed():
            if not self._thread.is_over:
                await prepare_thread()  # this ends the node in the running loop
            return
        self._thread.leave()
        cancelled = await self._ended.wait_shielded(self._thread.end_timeout)
        if not self._ended.is_notified:
            self._thread.log_not_ended()
        if self._was_cancelled and self._task is not None:
            self._task.uncancel()
            self.check()
        if cancelled:
            raise cancelled

    def check(self) -> None:
        """Raise the error that has ended the node, if one has."""
        if self._thread.cause is not None:
            raise self._thread.cause


def _runs_in_loop(run_in: object, options: Mapping[str, Any]) -> bool:
    """Return whether a node or client is to run in the program's loop.

    Raises:
        ConfigError: `run_in` is invalid, or does not suit the actors.
    """
    if run_in not in ("loop", "thread", None):
        raise ConfigError(f'run_in must be "loop" or "thread", not {run_in!r:.100}')
    for option in ("actors", "entities"):
        for name, factory in _items(options.get(option)):
            if not _needs_loop(factory):
                continue
            if run_in == "thread":
                raise ConfigError(
                    f"{option}[{name!r}] runs on asyncio, which a node with "
                    'run_in="thread" cannot do: pass run_in="loop", or leave it out'
                )
            return True
    return run_in == "loop"


def _items(option_value: object) -> Iterable[tuple[object, object]]:
    if isinstance(option_value, Mapping):
        return option_value.items()
    return enumerate(option_value) if isinstance(option_value, Collection) else ()


def _needs_loop(factory: object) -> bool:
    """Return whether the actor that a factory would create runs on asyncio.

    If the factory is a function, its return annotation decides.
    """
    factory = class_of(factory)
    if isroutine(factory):
        factory = next(iter(returned_classes(factory, server.GenServer)), None)
    return issubclass(
        factory if isinstance(factory, type) else type(factory), GenServer
    )
