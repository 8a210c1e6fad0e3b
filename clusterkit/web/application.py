"""The ASGI application of a node: its routes for probes, operators and other nodes.

`server` serves it, or another application mounts it. Its routes always run on the node's
trio; `relay` brings them the requests of a server that runs elsewhere.
"""

from __future__ import annotations

import logging
from functools import partial
from importlib import import_module
from math import inf
from typing import TYPE_CHECKING, Any, Final

from clusterkit.bridge.forwarding import Facade
from clusterkit.client.client import ClusterClient
from clusterkit.errors import ConfigError, StateError
from clusterkit.httpcluster.cluster import HttpCluster
from clusterkit.structured_logging import log
from clusterkit.web.bearer_auth import BearerAuth, offers_secret
from clusterkit.web.gossip import gossip_page
from clusterkit.web.health import members_by_status, phase, why_not_ready
from clusterkit.web.metrics import metrics_page
from clusterkit.web.request_body import read_object
from clusterkit.web.responses import answer, refused, unable
from clusterkit.web.server import require_web

if TYPE_CHECKING:
    from starlette.applications import Starlette
    from starlette.requests import Request
    from starlette.responses import Response
    from starlette.routing import Route

    from clusterkit.aio import AioClient, AioNode
    from clusterkit.blocking import BlockingClient, BlockingNode
    from clusterkit.web.health import Hosted

logger = logging.getLogger("clusterkit.web")

MAX_BODY: Final = 64 * 1024
"""Largest body of a control request, in bytes."""

RELAYED_STREAM: Final = 5.0
"""Seconds after which a page opens a new stream, under a server of the program. uvicorn
waits for open responses before it ends its lifespan, and so the node."""

_ALREADY_DONE: Final = ("drain", "ending")
"""A control request that is accepted in this phase, because it is already done."""

PROBES_ONLY: Final = (
    "a client serves only /livez, /startupz and /readyz; ask a node for this page, or "
    "use create_cluster in place of create_client"
)


def app(
    node: Hosted
    | AioNode
    | BlockingNode
    | ClusterClient
    | AioClient
    | BlockingClient
    | None = None,
    *,
    operator_secret: str | bytes | None = None,
    ui: bool = True,
) -> Starlette:
    """Return an ASGI application with the HTTP pages of a node.

    The pages answer JSON:

    - `GET /livez`, `/startupz` and `/readyz`: probes for Kubernetes and load balancers.
    - `GET /health` and `/list`: the members, by whether they are online.
    - `GET /metrics`: for Prometheus, in its text format.
    - `POST /control`: takes the node offline or online, or shuts it down.

    For an `HttpCluster` there is also `POST /gossip`, for the other nodes. For any
    other node there is `GET /ui`, a dashboard of the whole cluster for browsers.
    `GET /` leads there, unless you add a route for it.

    A client has only the three probes, and is ready while it is connected to a node.
    Its other pages answer 501.

    The application can be served by `web.serve`. It can also be mounted, under any
    path, in a Starlette or FastAPI application. For a node of `aio` or `blocking` that
    may run on asyncio; otherwise it runs on the node's trio. It has no start-up events.

        api.mount("/cluster", web.app())

    The pages answer in the node's event loop, so a blocked loop fails `/livez`. Trouble in
    the rest of the cluster does not, and neither does a shutdown. After the `with` block of
    a node of `aio` or `blocking`, or if that node has died, all pages answer 503.

    `/health` answers `{"status": "ok", "cluster": {"online": […], "offline": […]}}`.
    `/list` answers `{"online": [{"name", "host", "port", "state", "since"}]}`, and adds
    `offline` for an operator. A member is online if it is alive or suspect, and has not
    announced that it is ending or offline.

    Without the middleware `Metrics`, `/metrics` times handlers from the call of
    `web.app(node)` on. For `web.app()` and a `process_node` it begins at the first request.

    `/ui` needs Jinja2, and answers 501 without it. In a large cluster its figures come less
    often, and each node reports only its busiest and troubled actors and links. Open pages
    share their updates, and hidden or frozen pages cost nothing. A node streams updates to
    at most 100 browsers. An open page delays the end of uvicorn by up to five seconds.
    The tabs of a browser share one stream. If they show several nodes behind one host name,
    the pages of all nodes but one poll.

    `/ui` gives the public page to a request whose bearer token is not the secret, and
    counts it as unauthorised. `/metrics` needs prometheus-client, and answers 501 without
    it.

    Args:
        node: A node or client of any kind, or an `HttpCluster`. By default it is
            `scope["state"]["node"]` of each request: `aio.with_node` sets that, and so
            does a lifespan that yields `{"node": node}`.
        operator_secret: The secret that operators send as `Authorization: Bearer …` or
            `Clusterkit-Operator-Secret: …`, of at least 16 bytes. Without it nobody can
            use `/control`, or see offline members in `/list`, or see errors and act in
            `/ui`. Use the second header behind a proxy that needs `Authorization` itself.
            The node then ignores `Authorization`, and answers a wrong secret with 403
            instead of 401.
        ui: Whether to serve `/ui`. It shows the names and figures of nodes and actors
            to everybody who reaches the application.

    Returns:
        The application. Its `state.gate.refused` counts unauthorised requests by route.

    Raises:
        ConfigError: `node` is something else, the secret is too short, or Starlette is
            not installed.
    """
    require_web()
    gate = BearerAuth(operator_secret)
    if node is not None and not isinstance(node, Facade):
        return _on_trio(node, gate, ui=ui)
    from clusterkit.web.relay import Relay  # noqa: PLC0415 - an extra

    if ui:
        import_module("clusterkit.web.dashboard.routes")  # not in the node's loop
    application = _application([], gate)
    build = partial(_on_trio, gate=gate, ui=ui, stream_seconds=RELAYED_STREAM)
    # Not a route, so that those which the program adds run in the server's loop.
    application.router.default = Relay(node, build)
    return application


def _application(routes: list[Route], gate: BearerAuth) -> Starlette:
    from starlette.applications import Starlette  # noqa: PLC0415 - an extra

    application = Starlette(routes=routes)
    # A redirect from `/control/` would make clients send the secret again, to the host
    # that the request named.
    application.router.redirect_slashes = False
    application.state.gate = gate
    return application


def _on_trio(
    node: Any, gate: BearerAuth, *, ui: bool, stream_seconds: float = inf
) -> Starlette:
    """Return the application of a node, for requests in the node's own event loop."""
    from starlette.routing import Route  # noqa: PLC0415 - an extra

    if isinstance(node, ClusterClient):
        return _application(client_routes(node, ui=ui), gate)
    if not hasattr(node, "name"):
        raise ConfigError(
            f"web.app needs a running node or client, not {node!r:.100}; "
            "`async with create_cluster(…) as node` gives one"
        )
    pages = Pages(node, gate)
    routes = [
        Route("/livez", pages.live),
        Route("/readyz", pages.ready),
        Route("/startupz", pages.started),
        Route("/health", pages.health),
        Route("/metrics", metrics_page(node)),
        Route("/list", pages.members),
        Route("/control", pages.control, methods=["POST"]),
    ]
    if isinstance(node, HttpCluster):
        routes.append(Route("/gossip", gossip_page(node), methods=["POST"]))
    application = _application(routes, gate)
    if ui and not isinstance(node, HttpCluster):
        from clusterkit.web.dashboard.routes import Dashboard, lead_to_ui  # noqa: PLC0415

        application.state.dashboard = dashboard = Dashboard(node, gate, stream_seconds)
        application.routes.extend(dashboard.routes())
        # Not a route, which would hide one that the program adds later.
        application.router.default = partial(lead_to_ui, application.router.default)
    return application


class Pages:
    """The handlers of the routes.

    Args:
        gate: Authenticates operators.
    """

    def __init__(self, node: Hosted, gate: BearerAuth) -> None:
        self.gate = gate
        self._node = node

    def __repr__(self) -> str:
        return f"<Pages of {self._node.name}>"

    async def live(self, _: Request) -> Response:
        """Answer a liveness probe. A node that does not answer has to be restarted."""
        return answer({"status": "ok"})

    async def ready(self, _: Request) -> Response:
        """Answer a readiness probe: whether the node should be given work."""
        reasons = why_not_ready(self._node)
        return unable("; ".join(reasons)) if reasons else answer({"status": "ok"})

    async def started(self, _: Request) -> Response:
        """Answer a startup probe: whether the node has started and not shut down."""
        if self._node.phase in {"starting", "ended"}:
            return unable(phase(self._node))
        return answer({"status": "ok"})

    async def health(self, _: Request) -> Response:
        """Return the names of the members, by whether they are online."""
        if self._node.phase == "ended":
            return unable(phase(self._node))
        parts = members_by_status(self._node)
        named = {part: [row["name"] for row in rows] for part, rows in parts.items()}
        return answer({"status": "ok", "cluster": named})

    async def members(self, request: Request) -> Response:
        """Return the members with their addresses; offline ones only to operators."""
        for_operator = offers_secret(request)
        if for_operator and not self.gate.admits_request(request, "/list"):
            return refused(request)
        if self._node.phase == "ended":
            return unable(phase(self._node))
        parts = members_by_status(self._node)
        return answer(parts if for_operator else {"online": parts["online"]})

    async def control(self, request: Request) -> Response:
        """Take the node offline or online, or begin its shutdown."""
        if not self.gate.admits_request(request, "/control"):
            return refused(request)
        order = await self._order(request)
        if order is None:
            expected = '{"online": true}, {"online": false} or {"drain": true}'
            return answer({"error": f"the body must be {expected}"}, 400)
        name, value = order
        if self._node.phase != "running" and (name, self._node.phase) != _ALREADY_DONE:
            return unable(phase(self._node))
        log(logger, logging.WARNING, "control", **{name: value})
        if name == "drain":
            self._node.drain()
        elif isinstance(self._node, HttpCluster):
            self._node.set_online(value)
        else:
            try:
                await self._node.set_online_durably(value)
            except StateError as error:
                return answer(
                    {"error": f"done, but only until a restart: {error}"}, 500
                )
        return answer({"ok": True})

    async def _order(self, request: Request) -> tuple[str, bool] | None:
        """Return the name and the value in a control request, None if it is invalid."""
        order = await read_object(request, MAX_BODY)
        if order is None or len(order) != 1:
            return None
        ((name, value),) = order.items()
        possible = name == "online" or (name == "drain" and value is True)
        return (name, value) if possible and isinstance(value, bool) else None


def client_routes(client: ClusterClient, *, ui: bool) -> list[Route]:
    """Return the routes of a client. It is ready while it is connected to a node."""
    from starlette.routing import Route  # noqa: PLC0415 - an extra

    async def runs(_: Request) -> Response:
        return answer({"status": "ok"})

    async def ready(request: Request) -> Response:
        if client.connected_to is None:
            return unable("the client is connected to no node")
        return await runs(request)

    async def refuse(_: Request) -> Response:
        return answer({"error": PROBES_ONLY}, 501)

    of_nodes = ["/health", "/metrics", "/list", *["/ui"] * ui]
    return [
        Route("/livez", runs),
        Route("/startupz", runs),
        Route("/readyz", ready),
        Route("/control", refuse, methods=["POST"]),
        *(Route(path, refuse) for path in of_nodes),
    ]
