"""The route `POST /gossip`, which receives the requests of other nodes.

`httpcluster.server` answers them. This module limits the size of bodies, and how many
are received concurrently. When there are too many, the oldest one is refused. Nodes
send their bodies at once, so a slow client cannot block them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from clusterkit.httpcluster.transport import MAX_GOSSIP
from clusterkit.web.bodies import read_body

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from starlette.requests import Request
    from starlette.responses import Response

    from clusterkit.httpcluster.cluster import HttpCluster

MAX_AT_ONCE: Final = 64
"""Bodies that are received concurrently. One more makes the oldest one be refused."""


def gossip_page(cluster: HttpCluster) -> Callable[[Request], Awaitable[Response]]:
    """Return the handler of `POST /gossip` for a node."""
    under_way: list[trio.CancelScope] = []  # the oldest first

    async def gossip(request: Request) -> Response:
        if cluster.phase == "ended":
            return _response(503, b"")
        if len(under_way) >= MAX_AT_ONCE:
            under_way.pop(0).cancel()
            cluster.refused["overloaded"] += 1
        with trio.CancelScope() as scope:
            under_way.append(scope)
            try:
                body = await read_body(request, MAX_GOSSIP)
            except ValueError:
                cluster.refused["body"] += 1
                return _response(413, b"")
            finally:
                if scope in under_way:
                    under_way.remove(scope)
            source = None if request.client is None else request.client.host
            response = cluster.gossip(body, source)
            return _response(response.status, response.body)
        return _response(503, b"")

    return gossip


def _response(status: int, body: bytes) -> Response:
    from starlette.responses import Response  # noqa: PLC0415 - an extra

    headers = {"cache-control": "no-store"}
    if status == 503:
        headers["retry-after"] = "1"
    return Response(body, status, headers, media_type="application/octet-stream")
