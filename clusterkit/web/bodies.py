"""Bodies: reads a request's within limits of size and time, and builds JSON responses."""

from __future__ import annotations

import json
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Any, Final

from clusterkit.stalls import AwakeTimeout
from clusterkit.text.json_lines import unique_members
from clusterkit.text.passwords import without_passwords
from clusterkit.web.bearer_auth import HEADER

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

BODY_WITHIN: Final = 5.0
"""Seconds within which a body must be complete."""


async def read_body(request: Request, most: int) -> bytes:
    """Return the body of a request.

    Args:
        request: The request.
        most: Largest size of the body, in bytes.

    Raises:
        ValueError: The body is too long, or was not complete in time.
    """
    from starlette.requests import ClientDisconnect  # noqa: PLC0415 - an extra

    parts, size = [], 0
    with AwakeTimeout(BODY_WITHIN), suppress(ClientDisconnect):
        async with aclosing(request.stream()) as stream:
            async for part in stream:
                size += len(part)
                if size > most:
                    raise ValueError(f"the body has more than {most} bytes")
                parts.append(part)
        return b"".join(parts)
    raise ValueError("the body is not complete")


async def read_object(request: Request, most: int) -> dict[str, Any] | None:
    """Return the JSON object in a body; None if it is invalid. See `read_body`."""
    try:
        found = json.loads(
            await read_body(request, most), object_pairs_hook=unique_members
        )
    except (ValueError, RecursionError):  # RecursionError: nested too deeply
        return None
    return found if isinstance(found, dict) else None


def answer(value: object, status: int = 200) -> Response:
    """Return a JSON response that must not be cached, without passwords in its `error`."""
    from starlette.responses import JSONResponse  # noqa: PLC0415 - an extra

    if isinstance(value, dict) and isinstance(error := value.get("error"), str):
        value = value | {"error": without_passwords(error)}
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
