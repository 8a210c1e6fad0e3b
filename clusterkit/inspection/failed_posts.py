"""The operation `failed_posts`: the oldest posts to a kind or a key that have failed."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.entities.durable.posts import repairs
from clusterkit.entities.durable.posts.post import AT_ONCE
from clusterkit.errors import BadArguments
from clusterkit.names import entity_name
from clusterkit.runtime.redaction import redact_error

if TYPE_CHECKING:
    from clusterkit.inspection.request import InspectionRequest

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
    work = partial(repairs.select, which, MAX_POSTS + 1)
    found = await request.store.database().read_in_background(work)
    request.admit(dict.fromkeys(post["key"] for post in found[:MAX_POSTS]))
    posts = [redact_error(request.runtime, post) for post in found[:MAX_POSTS]]
    return {"posts": posts, "more": len(found) > MAX_POSTS}
