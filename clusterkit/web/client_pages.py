"""The routes of a client: probes. All others are about a member, and say so."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.web.responses import answer, unable

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response
    from starlette.routing import Route

    from clusterkit.client.client import ClusterClient

PROBES_ONLY: Final = (
    "a client serves only /livez, /startupz and /readyz; ask a node for this page, or "
    "use create_cluster in place of create_client"
)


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
