"""Reads the body of a request, with a limit for its size and its duration."""

from __future__ import annotations

import json
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Any, Final

from clusterkit.stalls import AwakeTimeout
from clusterkit.text.json_lines import unique_members

if TYPE_CHECKING:
    from starlette.requests import Request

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
