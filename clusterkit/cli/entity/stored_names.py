"""Kinds, keys, limits and actors for Tab. They are too many to keep, so each Tab asks."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ClusterError
from clusterkit.text.escapes import escaped

if TYPE_CHECKING:
    from clusterkit.cli.client import Client

PATIENCE: Final = 2.0
"""Seconds that Tab waits for the node."""

MOST: Final = 50
"""Keys that one Tab offers."""


async def stored_names(
    client: Client,
    typed: str,
    timeout: float,
    *,
    of_limits: bool = False,
    query_of: str = "",
    actors_to: str = "",
) -> list[str]:
    """Return the kinds that begin with `typed`, or after a slash the entities.

    With `of_limits`, return the limits that are in use instead. With `query_of`, return the
    conditions by which `entity find` searches that kind. With `actors_to`, return the actors
    that this action would change.

    If more than `MOST` keys fit, the result includes `typed`, so that Tab does not add
    letters that only the first keys share. After any error the result is empty.
    """
    kind, slash, prefix = typed.partition("/")
    values = {"name": kind, "timeout": timeout}
    page: dict[str, Any] = {"after": None}
    try:
        if of_limits:
            query = {"prefix": typed, "limit": MOST, "timeout": timeout}
            page = await client.call("limits", query, timeout)
            names = [row["name"] for row in page["limits"]]
        elif actors_to:
            names = await client.call(
                "actors", {"to": actors_to, "typed": typed}, timeout
            )
        elif query_of:
            query = {**values, "action": "query_words", "name": query_of}
            names = await client.call("entity", query, timeout)
        elif slash:
            query = {"action": "list", "prefix": prefix, "limit": MOST, **values}
            page = await client.call("entity", query, timeout)
            names = [f"{kind}/{row['key']}" for row in page["keys"]]
        else:
            names = await client.call("entity", {"action": "kinds", **values}, timeout)
    except ClusterError:
        return []
    if page["after"] is not None and typed not in names:
        names.insert(0, typed)
    return [name for name in names if name.startswith(typed) and escaped(name) == name]
