"""A node's web application, and the secret of its operators."""

from __future__ import annotations

from contextlib import asynccontextmanager

import httpx
import trio

from clusterkit import web

SECRET = "an operator's secret"


@asynccontextmanager
async def served(node, **options):
    """Serve a node's application, and yield a client for it."""
    application = web.app(node, **options)
    async with trio.open_nursery() as nursery:
        url = await nursery.start(web.serve, application, "127.0.0.1:0")
        async with httpx.AsyncClient(base_url=url, timeout=20) as client:
            client.refused = application.state.gate.refused
            yield client
        nursery.cancel_scope.cancel()


def bearer(secret=SECRET):
    return {"authorization": f"Bearer {secret}"}
