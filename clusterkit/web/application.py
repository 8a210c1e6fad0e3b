"""The ASGI application of a node: its routes for probes, operators and other nodes.

`server` serves it, or another application that runs on trio mounts it.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.errors import StateError
from clusterkit.httpcluster.cluster import HttpCluster
from clusterkit.logs import log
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

    from clusterkit.web.health import Hosted

logger = logging.getLogger("clusterkit.web")

MAX_BODY: Final = 64 * 1024
"""Largest body of a control request, in bytes."""

_ALREADY_DONE: Final = ("drain", "ending")
"""A control request that is accepted in this phase, because it is already done."""


def app(
    node: Hosted, *, operator_secret: str | bytes | None = None, ui: bool = True
) -> Starlette:
    """Return an ASGI application with the HTTP pages of a node.

    The pages answer JSON:

    - `GET /livez`, `/startupz` and `/readyz`: probes for Kubernetes and load balancers.
    - `GET /health` and `/list`: the members, by whether they are online.
    - `GET /metrics`: for Prometheus, in its text format.
    - `POST /control`: takes the node offline or online, or shuts it down.

    For an `HttpCluster` there is also `POST /gossip`, for the other nodes. For a
    `ClusterNode` there is `GET /ui`, a dashboard of the whole cluster for browsers.
    `GET /` leads there, unless you add a route for it.

    The application can be served by `web.serve`. It can also be mounted, under any
    path, in a Starlette or FastAPI application that runs on trio. It has no start-up
    events.

    Args:
        node: A `ClusterNode` or an `HttpCluster`.
        operator_secret: The secret that operators send as `Authorization: Bearer …` or
            `Clusterkit-Operator-Secret: …`, of at least 16 bytes. Without it nobody can
            use `/control`, or see offline members in `/list`, or see errors and act in
            `/ui`.
        ui: Whether to serve `/ui`. It shows the names and figures of nodes and actors
            to everybody who reaches the application.

    Returns:
        The application. Its `state.gate.refused` counts unauthorised requests by route.

    Raises:
        ConfigError: The secret is too short, or Starlette is not installed.
    """
    require_web()
    from starlette.applications import Starlette  # noqa: PLC0415 - an extra
    from starlette.routing import Route  # noqa: PLC0415

    pages = Pages(node, BearerAuth(operator_secret))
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
    application = Starlette(routes=routes)
    # A redirect from `/control/` would make clients send the secret again, to the host
    # that the request named.
    application.router.redirect_slashes = False
    if ui and not isinstance(node, HttpCluster):
        from clusterkit.web.dashboard.routes import Dashboard, lead_to_ui  # noqa: PLC0415

        application.state.dashboard = dashboard = Dashboard(node, pages.gate)
        application.routes.extend(dashboard.routes())
        # Not a route, which would hide one that the program adds later.
        application.router.default = partial(lead_to_ui, application.router.default)
    application.state.gate = pages.gate
    return application


class Pages:
    """The handlers of the routes.

    Args:
        node: The node.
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
