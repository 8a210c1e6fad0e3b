"""Holds the end of an application's lifespan back until its requests have ended.

On trio, Hypercorn 0.19 announces a shutdown at once, and cancels all requests as soon as the
application has answered. If the application has no lifespan, it does not wait at all.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import trio

from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Message, Receive, Scope, Send

logger = logging.getLogger("clusterkit.web")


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
        has_answered = False

        async def after_requests() -> Message:
            message = await receive()
            while self._requests:
                await next(iter(self._requests)).wait()
            return message

        async def answer(message: Message) -> None:
            nonlocal has_answered
            has_answered |= message["type"].startswith("lifespan.")
            await send(message)

        try:
            await self._application(scope, after_requests, answer)
        except Exception as error:  # so ASGI lets it say that it has no lifespan
            if has_answered:
                raise
            log(logger, logging.INFO, "http_without_lifespan", error=error)
        if not has_answered:
            await send({"type": "lifespan.startup.complete"})
            while (await after_requests())["type"] != "lifespan.shutdown":
                pass
            await send({"type": "lifespan.shutdown.complete"})
