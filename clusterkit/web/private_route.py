"""`private_route`: a page that shows the cluster, and so is not for a site's visitors."""

from __future__ import annotations

from typing import TYPE_CHECKING

from starlette.requests import Request
from starlette.routing import Route

from clusterkit.web.bodies import refused

if TYPE_CHECKING:
    from collections.abc import Callable

    from starlette.types import Receive, Scope, Send

    from clusterkit.web.bearer_auth import BearerAuth


def private_route(
    path: str, endpoint: Callable[..., object], gate: BearerAuth
) -> Route:
    """Return a route for `GET` that needs the secret, unless the application is public."""
    route = Route(path, endpoint, methods=["GET"])
    page = route.app

    async def guard(scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope)
        may_see = gate.is_public(request) or gate.admits_request(request, path)
        await (page if may_see else refused(request))(scope, receive, send)

    route.app = guard
    return route
