"""The operations that list the unfinished work of a durable kind, for the dashboard and `show`.

Each reads a bounded number of rows. It returns the first ones, and whether there are `more`.
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from clusterkit.durable.posts import repairs, scan
from clusterkit.durable.posts.post import AT_ONCE
from clusterkit.entities.reminders import sql
from clusterkit.errors import BadArguments
from clusterkit.inspection.activity import MAX_ROWS
from clusterkit.locks.schedule import as_text
from clusterkit.names import entity_name
from clusterkit.runtime.redaction import redact_error

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.entities.reminders.rows import Id
    from clusterkit.inspection.request import InspectionRequest
    from clusterkit.store.engine import Transaction

    Found = tuple[list[dict[str, Any]], bool]  # rows, and whether the read left any out

MAX_POSTS: Final = 20
"""Posts in one answer."""


async def failed_posts(request: InspectionRequest, key: object) -> dict[str, Any]:
    """Return the `posts` to a key, or to any for None, and whether there are `more`."""
    if not (key is None or type(key) is str):
        raise BadArguments("a key or none is needed")
    if key is not None:
        entity_name(request.kind_name, key)
        request.admit([key])
    if not request.store.is_configured:
        return {"posts": [], "more": False}
    which = repairs.PostFilter(request.kind_name, key, None, None, AT_ONCE + 1)
    found = await request.read_store(repairs.select, which, MAX_POSTS + 1)
    request.admit(dict.fromkeys(post["key"] for post in found[:MAX_POSTS]))
    posts = [redact_error(request.runtime, post) for post in found[:MAX_POSTS]]
    return {"posts": posts, "more": len(found) > MAX_POSTS}


async def waiting_posts(request: InspectionRequest) -> dict[str, Any]:
    """Return the receivers for which posts wait, that of the oldest post first."""
    return await _listed(request, scan.receivers)


async def overdue_reminders(request: InspectionRequest) -> dict[str, Any]:
    """Return the overdue reminders and the held ones, the oldest first."""
    held = request.host.reminders.held(request.kind_name) if request.host else ()
    return await _listed(request, partial(_reminders, [*islice(held, MAX_ROWS + 1)]))


async def _listed(
    request: InspectionRequest, read: Callable[[str, Transaction], Found]
) -> dict[str, Any]:
    found, is_cut = await request.read_store(read, request.hosted_kind().name)
    request.admit(dict.fromkeys(row["key"] for row in found[:MAX_ROWS]))
    return {"rows": found[:MAX_ROWS], "more": is_cut or len(found) > MAX_ROWS}


def _reminders(held: list[Id], kind: str, transaction: Transaction) -> Found:
    found = sql.overdue(kind, scan.PAGE_SIZE, transaction)
    stored = sql.of_ids(kind, held, transaction).items()
    found |= {id_: kept for id_, kept in stored if kept and kept.is_held}
    return [
        {"key": key, "name": name, "due": as_text(kept.due), "failures": kept.failures}
        | ({"is_held": True} if kept.is_held else {})
        for (key, name), kept in sorted(found.items(), key=lambda row: row[1].due)
    ], False
