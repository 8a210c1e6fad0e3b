"""The operation `paused_limits`, for the dashboard. A snapshot has no keys, and no idle limits."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import Rejected
from clusterkit.inspection.sender import ask
from clusterkit.node.overview.serialization import to_plain
from clusterkit.node.overview.snapshot import LimitRow
from clusterkit.runtime.redaction import redact
from clusterkit.store.limits import usage

if TYPE_CHECKING:
    from clusterkit.inspection.request import InspectionRequest

KEYS: Final = 10
"""The paused keys that are listed of each limit."""


async def paused_limits(request: InspectionRequest) -> dict[str, Any]:
    """Return the first limits with a pause by name, each with its `row` and some paused `keys`."""
    limits = {}
    details = partial(usage.details, table=request.store.database().task_table)
    for name in await request.read_store(usage.paused_names):
        if found := await request.read_store(details, name, "", KEYS):
            keys = [pause["limit_key"] for pause in found.pauses]
            keys = [key for key in keys if redact(request.runtime, key) == key]
            if keys and await _hides_a_step(request, found):
                keys = []
            limits[name] = {"row": to_plain(LimitRow.of(found.limit)), "keys": keys}
    return limits


async def _hides_a_step(request: InspectionRequest, found: usage.LimitDetails) -> bool:
    """Return whether middleware refuses an entity, whose key may be a key of the limit."""
    steps = [*found.holders, *(row["first"] for row in found.keys if row["first"])]
    for kind in sorted({step["kind"] for step in steps}):
        keys = [step["key"] for step in steps if step["kind"] == kind]
        what = request.runtime, "admit", f"{kind}/", {"keys": keys}
        try:
            if await ask(*what, requester=request.requester, action="tasks"):
                return True
        except Rejected:
            return True
    return False
