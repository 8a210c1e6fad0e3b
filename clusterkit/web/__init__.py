"""HTTP for a node: health checks, operator control, a dashboard, HTTP-only clusters.

It needs Starlette and Hypercorn, and `create_http_cluster` also needs httpx. They come
with the extras `web` and `http`, or with `pip install starlette hypercorn httpx`.

    async with create_cluster("foo") as node, trio.open_nursery() as nursery:
        await nursery.start(web.serve, web.app(node), "127.0.0.1:8022")
        await node.serve_forever()
        nursery.cancel_scope.cancel()

Modules:
    `application.py` is `web.app`: it lists the routes, and limits how long a dashboard's
    stream delays uvicorn's end. `health.py` answers `/livez`, `/readyz`, `/startupz`,
    `/health` and `/list`, with the reasons for a 503. `control.py`, `metrics.py` and
    `gossip.py` serve their routes, with limits and statuses. `bearer_auth.py` has the
    headers and the least length of the operators' secret; `responses.py` chooses between
    401 and 403, and has the form of a 503. `request_body.py` says how long a body may
    take. `server.py` is `web.serve`, with its default address and grace. `relay.py`
    reaches a node in another loop, and answers for one that does not run.
"""

from __future__ import annotations

from clusterkit.httpcluster.creation import create_http_cluster as create_http_cluster
from clusterkit.web.application import app as app
from clusterkit.web.server import serve as serve
