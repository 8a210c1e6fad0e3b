"""HTTP for a node: health checks, operator control, a dashboard, HTTP-only clusters.

It needs Starlette and Hypercorn, and `create_http_cluster` also needs httpx. They come
with the extras `web` and `http`, or with `pip install starlette hypercorn httpx`.

    async with create_cluster("foo") as node, trio.open_nursery() as nursery:
        await nursery.start(web.serve, web.app(node), "127.0.0.1:8022")
        await node.serve_forever()
        nursery.cancel_scope.cancel()
"""

from __future__ import annotations

from clusterkit.httpcluster.creation import create_http_cluster as create_http_cluster
from clusterkit.web.application import app as app
from clusterkit.web.server import serve as serve
