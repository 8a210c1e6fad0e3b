"""Holds the end of an application's lifespan back until its requests have ended.

On trio, Hypercorn 0.19 announces a shutdown at once, and cancels all requests as soon as the
application has answered. If the application has no lifespan, it does not wait at all.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Message, Receive, Scope, Send

logger = logging.getLogger("clusterkit.web")

_ENDS: Final = frozenset(
    {
        "lifespan.startup.failed",
        "lifespan.shutdown.failed",
        "lifespan.shutdown.complete",
    }
)


class LifespanLast:
    """An application that always has a lifespan, and ends it after its last request."""

    def __init__(self, application: ASGIApp) -> None:
        self._application = application
        self._requests: set[trio.Event] = set()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Pass a request, a WebSocket or the lifespan on to the application."""
        if scope["type"] == "lifespan":
            await self._run_lifespan(scope, receive, send)
            return
        self._requests.add(ended := trio.Event())
        try:
            await self._application(scope, receive, send)
        finally:
            self._requests.remove(ended)
            ended.set()

    async def _run_lifespan(self, scope: Scope, receive: Receive, send: Send) -> None:
        seen: set[str] = set()

        async def after_requests() -> Message:
            message = await receive()
            seen.add(message["type"])
            while self._requests:
                await next(iter(self._requests)).wait()
            return message

        async def answer(message: Message) -> None:
            seen.add(message["type"])
            await send(message)

        try:
            await self._application(scope, after_requests, answer)
        except Exception as error:  # so ASGI lets it say that it has no lifespan
            if seen & _ENDS:
                raise
            log(logger, logging.WARNING, "http_lifespan_raised", error=error)
        if seen & _ENDS:
            return
        if "lifespan.startup.complete" not in seen:
            await send({"type": "lifespan.startup.complete"})
        while "lifespan.shutdown" not in seen:
            await after_requests()
        await send({"type": "lifespan.shutdown.complete"})
