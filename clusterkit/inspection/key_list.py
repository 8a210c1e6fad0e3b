"""The operation `list_keys`: a page of the stored keys of a kind, for an operator."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from clusterkit.errors import BadArguments
from clusterkit.store.pages import read_keys
from clusterkit.store.rows import check_text

if TYPE_CHECKING:
    from clusterkit.inspection.request import InspectionRequest


async def list_keys(
    request: InspectionRequest, prefix: object, after: object, limit: object
) -> dict[str, Any]:
    """Return the first keys after `after` that begin with `prefix`, with their sizes.

    Raises:
        NoSuchActor: The kind has neither a host nor a stored key.
    """
    if type(limit) is not int or limit < 1:
        raise BadArguments("a number of keys is needed")
    if not request.store.is_configured:
        request.hosted_kind()  # a misspelt kind is the likelier cause
    work = partial(
        read_keys,
        request.kind_name,
        prefix=check_text(prefix, "prefix"),
        after=None if after is None else check_text(after, "--after"),
        limit=limit,
    )
    page = await request.store.database().read_in_background(work)
    if not (page.rows or prefix or after):
        request.hosted_kind()  # the kind is probably misspelt
    request.admit(row.key for row in page.rows)
    keys = [{"key": r.key, "revision": r.revision, "bytes": r.size} for r in page.rows]
    return {"kind": request.kind_name, "keys": keys, "after": page.next}
