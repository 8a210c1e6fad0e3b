"""Notices that the web server begins to shut down.

ASGI reports a shutdown only after the last response has ended, but an event stream
never ends by itself. So this module watches for SIGTERM and SIGINT, which stop any server.
uvicorn and Hypercorn also stop without a signal: after a number of requests, or when their
parent or program says so. Each first stops listening, so this module polls their sockets.
"""

from __future__ import annotations

import asyncio
import signal
import threading
from contextlib import contextmanager
from inspect import getcoroutinelocals
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

POLL: Final = 0.2
"""Seconds between two polls of the listening sockets."""

_by_loop: dict[asyncio.AbstractEventLoop, _Listener] = {}


@contextmanager
def server_shutdown(scope: Mapping[str, Any]) -> Iterator[asyncio.Future[None]]:
    """Yield a future that is done when the server of a request begins to shut down.

    Do not cancel it, since other requests share it.
    """
    loop = asyncio.get_running_loop()
    listener = _by_loop.get(loop) or _by_loop.setdefault(loop, _Listener(loop))
    listener.users += 1
    try:
        yield listener.watch(_port_of(scope.get("server")))
    finally:
        listener.users -= 1
        if not listener.users:
            _by_loop.pop(loop).close()


class _Listener:
    """Watches for the shutdown on behalf of all streams of one loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.users = 0
        self._loop = loop
        self._handlers: dict[int, _Chained] = {}
        self._has_signal = False
        self._watches: dict[int | None, tuple[asyncio.Future[None], list[Any]]] = {}
        self._timer = loop.call_later(POLL, self._poll)
        if threading.current_thread() is threading.main_thread():
            for number in (signal.SIGTERM, signal.SIGINT):
                # Without a handler the signal is ignored, or ends the process at once.
                if callable(theirs := signal.getsignal(number)):
                    self._handlers[number] = _Chained(self._on_signal, theirs)
                    signal.signal(number, self._handlers[number])

    def watch(self, port: int | None) -> asyncio.Future[None]:
        """Return the future for the server on a port. A loop may run several servers."""
        # After a shutdown, another server may have taken the port.
        if port not in self._watches or self._watches[port][0].done():
            self._watches[port] = self._loop.create_future(), _servers_on(port)
            self._check()
        return self._watches[port][0]

    def close(self) -> None:
        """Restore the signal handlers, unless other code has replaced them since."""
        for number, handler in self._handlers.items():
            theirs = handler.theirs
            if signal.getsignal(number) is handler:
                signal.signal(number, theirs)
        self._timer.cancel()

    def _poll(self) -> None:
        self._check()
        self._timer = self._loop.call_later(POLL, self._poll)

    def _on_signal(self) -> None:
        self._has_signal = True
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._check)

    def _check(self) -> None:
        for begun, servers in self._watches.values():
            is_closed = servers and not any(one.is_serving() for one in servers)
            if (self._has_signal or is_closed) and not begun.done():
                begun.set_result(None)


def _servers_on(port: int | None) -> list[Any]:
    """Return the `asyncio.Server`s that may have accepted a connection to a port."""
    servers = [one for task in asyncio.all_tasks() for one in _servers_of(task)]
    listening = [
        one
        for one in servers
        if any(_port_of(socket.getsockname()) == port for socket in one.sockets)
    ]
    # One that is closed has no address any more. And middleware may change the port.
    return listening or [one for one in servers if not one.is_serving()] or servers


def _servers_of(task: asyncio.Task[Any]) -> list[Any]:
    """Return the `asyncio.Server`s of a task that runs uvicorn or Hypercorn.

    Neither shows itself to an application, so this reads the variables of their coroutines.
    """
    awaited: Any = task.get_coro()
    while (frame := getattr(awaited, "cr_frame", None)) is not None:
        match frame.f_globals.get("__name__"), frame.f_code.co_name:
            case "uvicorn.server", "serve":
                server = getcoroutinelocals(awaited).get("self")
                return list(getattr(server, "servers", ()))
            case "hypercorn.asyncio.run", "worker_serve":
                return list(getcoroutinelocals(awaited).get("servers", ()))
        awaited = awaited.cr_await
    return []


def _port_of(address: Any) -> int | None:
    """Return the port in the address of a socket; None for a Unix socket."""
    return address[1] if isinstance(address, tuple | list) else None


class _Chained:
    """A signal handler that calls our callback, and then the server's handler."""

    def __init__(self, ours: Callable[[], None], theirs: Callable[..., Any]) -> None:
        self._ours, self.theirs = ours, theirs
        # sse-starlette finds uvicorn's server in this attribute, to end its own streams.
        self.__self__ = getattr(theirs, "__self__", None)

    def __call__(self, *arguments: object) -> None:
        self._ours()
        self.theirs(*arguments)
