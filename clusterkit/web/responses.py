"""The JSON responses that all routes share."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.web.bearer_auth import HEADER

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response


def answer(value: object, status: int = 200) -> Response:
    """Return a JSON response that must not be cached."""
    from starlette.responses import JSONResponse  # noqa: PLC0415 - an extra

    return JSONResponse(value, status, headers={"cache-control": "no-store"})


def unable(why: str) -> Response:
    """Return the response 503: the node's state does not allow the request."""
    return answer({"status": "error", "error": why}, 503)


def refused(request: Request) -> Response:
    """Return the response 401 or 403, which does not reveal the reason.

    401 is about `Authorization`. At that status a browser forgets its password for a
    proxy, so a wrong secret in the other header gets 403.
    """
    response = answer({"error": "unauthorized"}, 403)
    if HEADER not in request.headers:
        response.status_code = 401
        response.headers["www-authenticate"] = "Bearer"
    return response
