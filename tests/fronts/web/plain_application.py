"""An ASGI application without a framework, so that its server starts quickly."""

import os

from clusterkit import aio


async def plain(scope, receive, send):
    """Answer as an application without a lifespan, such as Django's."""
    assert scope["type"] == "http"
    alive = await scope["state"]["node"].members.alive()
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": str(len(alive)).encode()})


app = aio.with_node(plain, "web-{pid}", port=0, rfactor=1, seeds=[os.environ["HUB"]])
