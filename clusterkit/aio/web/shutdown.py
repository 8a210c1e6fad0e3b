"""Notices that the web server begins to shut down.

ASGI reports a shutdown only after the last response has ended, but an event stream
never ends by itself. So this module watches the same triggers as the server: SIGTERM,
SIGINT, and the shutdown event of a Hypercorn worker.
"""

from __future__ import annotations

import asyncio
import multiprocessing
import signal
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

POLL: Final = 0.2
"""Seconds between two polls of Hypercorn's shutdown event."""

_by_loop: dict[asyncio.AbstractEventLoop, _Listener] = {}


@contextmanager
def server_shutdown() -> Iterator[asyncio.Future[None]]:
    """Yield a future that is done when the shutdown has begun. Do not cancel it."""
    loop = asyncio.get_running_loop()
    listener = _by_loop.get(loop) or _by_loop.setdefault(loop, _Listener(loop))
    listener.users += 1
    try:
        yield listener.begun
    finally:
        listener.users -= 1
        if not listener.users:
            _by_loop.pop(loop).close()


class _Listener:
    """Watches for the shutdown on behalf of all streams of one loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.users = 0
        self.begun: asyncio.Future[None] = loop.create_future()
        self._loop = loop
        self._handlers: dict[int, _Chained] = {}
        self._timer: asyncio.TimerHandle | None = None
        if threading.current_thread() is threading.main_thread():
            for number in (signal.SIGTERM, signal.SIGINT):
                # Without a handler the signal is ignored, or ends the process at once.
                if callable(theirs := signal.getsignal(number)):
                    self._handlers[number] = _Chained(self._on_signal, theirs)
                    signal.signal(number, self._handlers[number])
        # A worker of Hypercorn gets no signal. Its parent sets an event instead.
        arguments = getattr(multiprocessing.current_process(), "_kwargs", {})
        if hasattr(event := arguments.get("shutdown_event"), "is_set"):
            self._poll(event)

    def close(self) -> None:
        """Restore the signal handlers, unless other code has replaced them since."""
        for number, handler in self._handlers.items():
            theirs = handler.theirs
            if signal.getsignal(number) is handler:
                signal.signal(number, theirs)
        if self._timer is not None:
            self._timer.cancel()

    def _poll(self, event: Any) -> None:
        if event.is_set():
            self._begin()
        else:
            self._timer = self._loop.call_later(POLL, self._poll, event)

    def _on_signal(self) -> None:
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._begin)

    def _begin(self) -> None:
        if not self.begun.done():
            self.begun.set_result(None)


class _Chained:
    """A signal handler that calls our callback, and then the server's handler."""

    def __init__(self, ours: Callable[[], None], theirs: Callable[..., Any]) -> None:
        self._ours, self.theirs = ours, theirs
        # sse-starlette finds uvicorn's server in this attribute, to end its own streams.
        self.__self__ = getattr(theirs, "__self__", None)

    def __call__(self, *arguments: object) -> None:
        self._ours()
        self.theirs(*arguments)
