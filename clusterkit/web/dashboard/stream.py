"""The server-sent events that tell open pages of each new snapshot.

An event has no picture, and a stream ends after `MAX_EVENTS`. So a whole stream fits in
the buffer of its socket, and a page that stops reading blocks nothing. That matters
because Hypercorn cannot cancel a write: a blocked one would delay a shutdown.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import ClusterError
from clusterkit.web.server import until_stopping

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from starlette.types import Receive, Scope, Send

    from clusterkit.web.dashboard.timeline import Timeline

MAX_PAGES: Final = 100
"""Streams that may be open on one node. The pages of one browser share a stream."""

MAX_EVENTS: Final = 240
"""Events of one stream, 8 kB in all. The page then opens the next stream."""

_HEADERS: Final = (
    (b"content-type", b"text/event-stream"),
    (b"cache-control", b"no-store, no-transform"),
    (b"x-accel-buffering", b"no"),  # for nginx
)


class Streams:
    """The ASGI application of `/ui/events`.

    Args:
        seconds: How long one stream lasts at most. The page then opens the next.

    Attributes:
        open: Number of open streams.
    """

    def __init__(self, timeline: Timeline, seconds: float) -> None:
        self._seconds = seconds
        self.open = 0
        self._timeline = timeline

    def __repr__(self) -> str:
        return f"<Streams open={self.open}>"

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Send events until the page, the server or the node ends."""
        await send({"type": "http.response.start", "status": 200, "headers": _HEADERS})
        if self.open >= MAX_PAGES:
            # As an event, because `EventSource` does not tell a page the status.
            await _send(send, "full", f"{MAX_PAGES} pages are open already")
        elif scope["method"] == "GET":
            self.open += 1
            try:
                await _first_of(
                    lambda: self._announce(send),
                    lambda: _until_disconnected(receive),
                    until_stopping,
                )
            finally:
                self.open -= 1
        await send({"type": "http.response.body", "body": b""})

    async def _announce(self, send: Send) -> None:
        with suppress(ClusterError, OSError):  # the node has ended, or the page is gone
            await _send(send, "picture", 0)  # at once: shows that no proxy buffers
            with trio.move_on_after(self._seconds):
                snapshot = await self._timeline.snapshot()
                for _ in range(MAX_EVENTS):
                    snapshot = await self._timeline.snapshot(snapshot)
                    await _send(send, "picture", snapshot.number)
            await _send(send, "again", 0)


async def _send(send: Send, event: str, data: object) -> None:
    body = f"event: {event}\ndata: {data}\n\n".encode()
    await send({"type": "http.response.body", "body": body, "more_body": True})


async def _until_disconnected(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass


async def _first_of(*functions: Callable[[], Awaitable[None]]) -> None:
    async def run(function: Callable[[], Awaitable[None]]) -> None:
        await function()
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for function in functions:
            nursery.start_soon(run, function)
