"""`Relay`: serves the pages of a node that runs in another event loop than the server.

The pages run on the node's trio, as they do under `web.serve`. Only the ASGI messages
cross over, one at a time, so a slow side holds the other one back. The server may run on
asyncio or on trio; anyio comes with Starlette.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - the server may run on it
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import anyio
import trio

from clusterkit.blocking.lazy_bridge import LazyBridge
from clusterkit.bridge.forwarding import Facade
from clusterkit.bridge.requests import RunAsync
from clusterkit.errors import ClusterError, ConfigError
from clusterkit.runtime.crash_barrier import collapsed_groups
from clusterkit.web.bodies import unable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from anyio.abc import TaskGroup
    from starlette.types import ASGIApp, Message, Receive, Scope, Send

    from clusterkit.bridge.thread import NodeThread

    AsyncFunction: TypeAlias = Callable[[], Awaitable[Any]]

NO_NODE: Final = (
    "web.app() finds no node in the state of this request: pass it one, wrap the "
    'application in aio.with_node, or let the lifespan yield {"node": node}'
)

_READ: Final[Message] = {}
"""Tells the server's task that the pages read the request. Most never do."""


class Relay:
    """An ASGI application that passes each request on to the pages of a node.

    Args:
        facade: A node or client of `aio` or `blocking`; None for that in each request.
        build: Returns the pages of the node behind it. It runs in that node's loop.
    """

    def __init__(self, facade: Any, build: Callable[[Any], ASGIApp]) -> None:
        self._facade = facade
        self._build = build
        self._built: tuple[object, ASGIApp] | None = None
        # The pages measure the node from their start on. But a node that starts at its
        # first use must not start here: the server may still fork.
        if facade is not None and not isinstance(facade._bridge, LazyBridge):  # noqa: SLF001
            thread = facade._bridge.thread  # noqa: SLF001
            _submit(thread, partial(self._pages_of, thread.node), lambda: None)

    def __repr__(self) -> str:
        return f"<Relay to {self._built and self._built[0]!r}>"

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a request; with 503 if the node's event loop does not run."""
        facade = self._facade or scope.get("state", {}).get("node")
        if facade is None:
            raise ConfigError(NO_NODE)
        if not isinstance(facade, Facade):  # it runs on the server's own trio
            await self._serve(facade, scope, receive, send)
            return
        try:
            thread = await _thread_of(facade._bridge)  # noqa: SLF001
        except (ClusterError, OSError):  # the start has logged it
            await unable("the node has not started")(scope, receive, send)
            return
        if thread.is_forked:
            await unable("the node belongs to the parent process")(scope, receive, send)
            return
        pages = partial(self._serve, thread.node)
        await _RelayedRequest(thread, pages, scope, receive, send).carry_out()

    async def _pages_of(self, node: object) -> ASGIApp:
        built = self._built
        if built is None or built[0] is not node:
            built = self._built = node, self._build(node)
        return built[1]

    async def _serve(
        self, node: object, scope: Scope, receive: Receive, send: Send
    ) -> None:
        pages = await self._pages_of(node)
        await pages(dict(scope), receive, send)  # Starlette writes to the scope


async def _thread_of(bridge: Any) -> NodeThread:
    thread: NodeThread
    if isinstance(bridge, LazyBridge):  # it blocks while the node starts
        # Not with the server's limiter: a probe must not wait for the program's views.
        thread = await anyio.to_thread.run_sync(
            lambda: bridge.thread,
            abandon_on_cancel=True,
            limiter=anyio.CapacityLimiter(1),
        )
    else:
        thread = bridge.thread
    return thread


class _RelayedRequest:
    """One request and its response, between the server's task and the node's loop."""

    def __init__(
        self,
        thread: NodeThread,
        pages: ASGIApp,
        scope: Scope,
        receive: Receive,
        send: Send,
    ) -> None:
        self._thread = thread
        self._pages = pages
        self._scope, self._receive, self._send = scope, receive, send
        self._to_pages, self._from_server = trio.open_memory_channel["Message"](0)
        self._to_server, self._from_pages = trio.open_memory_channel["Message"](0)
        self._is_read = False
        self._error: Exception | None = None

    # In the server's loop:

    async def carry_out(self) -> None:
        """Run the pages until they have answered, and raise what they have raised."""
        with collapsed_groups(), _running(self._thread, self._run_pages, lambda: None):
            async with anyio.create_task_group() as tasks:
                await self._pass_response(tasks)
                tasks.cancel_scope.cancel()
        if self._error is not None:
            raise self._error

    async def _pass_request(self) -> None:
        kind = ""
        with suppress(ClusterError):  # the node has ended; `_pass_response` tells that
            while not kind.endswith(".disconnect"):
                message = await self._receive()
                kind = message["type"]
                await _run(self._thread, partial(self._to_pages.send, message))

    async def _pass_response(self, tasks: TaskGroup) -> None:
        last: Message | None = None
        while True:
            try:
                message = await _run(self._thread, self._next)
            except ClusterError:
                break
            if message is None:
                return
            if message is _READ:
                tasks.start_soon(self._pass_request)
            else:
                await self._send(last := message)
        if last is None:
            await unable("the node has ended")(self._scope, self._receive, self._send)
        elif last["type"] == "http.response.start" or last.get("more_body"):
            await self._send({"type": "http.response.body", "body": b""})

    # In the node's loop:

    async def _run_pages(self) -> None:
        try:
            await self._pages(self._scope, self._read, self._to_server.send)
        except Exception as error:  # noqa: BLE001 - the server's task raises it
            self._error = error
        self._to_server.close()

    async def _read(self) -> Message:
        if not self._is_read:
            await self._to_server.send(_READ)
            self._is_read = True
        return await self._from_server.receive()

    async def _next(self) -> Message | None:
        return await anext(self._from_pages, None)


async def _run(thread: NodeThread, function: AsyncFunction) -> Any:
    """Run an async function in a node's loop, for a task of asyncio or of trio."""
    done, soon = anyio.Event(), _call_soon()

    def on_done() -> None:
        with suppress(RuntimeError):  # the server's loop has ended, and this task too
            soon(done.set)

    with _running(thread, function, on_done) as request:
        await done.wait()
    return request.outcome()


def _call_soon() -> Callable[[Callable[[], object]], object]:
    """Return what lets any thread call a function in the loop of this task."""
    with suppress(RuntimeError):  # no asyncio loop runs
        if (task := asyncio.current_task()) is not None:
            return task.get_loop().call_soon_threadsafe
    return trio.lowlevel.current_trio_token().run_sync_soon


def _submit(
    thread: NodeThread, function: AsyncFunction, on_done: Callable[[], None]
) -> RunAsync:
    request = RunAsync(function)
    request.on_done = on_done
    thread.submit(request)
    return request


@contextmanager
def _running(
    thread: NodeThread, function: AsyncFunction, on_done: Callable[[], None]
) -> Iterator[RunAsync]:
    """Run an async function in a node's loop, no longer than the block."""
    request = _submit(thread, function, on_done)
    try:
        yield request
    finally:
        if not request.is_over:
            thread.withdraw(request)
