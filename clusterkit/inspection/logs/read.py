"""`ActorRef.read`: the caller asks for a page of a log, and any host reads it from the store.

Entries travel as they are stored. So their classes need no `register`, and the host also
serves a caller whose class is newer.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.actors.durable import must_exist
from clusterkit.actors.logs import (
    Log,
    check_page,
    codec_of,
    entries_of,
    logs_of,
    refuse_renamed,
)
from clusterkit.errors import BadArguments, ConfigError, MessageTooLarge
from clusterkit.inspection.search import HostReader
from clusterkit.inspection.search_operations import (
    class_differs,
    count_within,
    store_timeout,
)
from clusterkit.store.logs.rows import HEADS, PageRequest, live_heads

if TYPE_CHECKING:
    from clusterkit.actors.logs import LogEntry
    from clusterkit.inspection.request import InspectionRequest
    from clusterkit.names import Duration
    from clusterkit.runtime.runtime import Runtime


async def read(
    runtime: Runtime,
    name: str,
    log: object,
    page: dict[str, Any],
    timeout: Duration | None,
) -> list[LogEntry[Any]]:
    """Return the entries that `after`, `before` and `limit` in `page` select."""
    if not isinstance(log, Log):
        raise TypeError(
            f"read takes a Log of the entity's class, as in Chat.history, not {log!r:.100}"
        )
    kind, _, key = name.partition("/")
    if not key:
        raise ConfigError(f"{name} is no entity, so it has no log")
    check_page(**page)
    hosts = HostReader(runtime, "read_log", kind, timeout, key=key)
    answer = await hosts.read({"log": log.name, **page})
    return entries_of(codec_of(log), answer["rows"])


async def read_log(
    request: InspectionRequest,
    *,
    log: Any,
    after: Any,
    before: Any,
    limit: Any,
    room: Any,
) -> dict[str, Any]:
    """The operation `read_log`: return `rows` of a number, a time and the data.

    `room` is the largest message that the caller takes.

    Raises:
        EarlierRelease: The class on this host lacks the log; that on another host may not.
        NoSuchEntity: The entity must exist, and has no state.
    """
    if type(log) is not str:
        raise BadArguments("the name of a log must be text")
    check_page(after, before, limit)
    if request.requester.role == "tool":
        request.require_values()
    cls, kind, key = request.kind_or_retry().cls, request.kind_name, request.key
    if log not in logs_of(cls):
        raise class_differs(request, f"has no log {log!r:.100}")
    host: Any = request.host  # with a log it has durable kinds
    tables = host.durables.tables
    with store_timeout():
        await tables.prepare()
        rows = await tables.read_log(PageRequest(kind, key, log, after, before, limit))
        if not rows:
            refuse_renamed(
                cls, heads := live_heads(await tables.read(HEADS, kind, key))
            )
            is_unsure = not heads and must_exist(cls)  # a log implies a state
            if is_unsure and (error := await host.durables.absence_of(request.name)):
                raise error
    # A page that is too large keeps the entries that are next to the caller's position.
    step = -1 if after is None else 1
    nearest = rows[::step]
    count = count_within(request, room, ((len(data), 0) for _, _, data in nearest))
    if rows and not count:
        number, _, data = nearest[0]
        raise MessageTooLarge(
            f"the entry {number} of {log} of {request.name} has {len(data):,} bytes, "
            "which do not fit into a message; raise max_message"
        )
    return {"rows": [list(row) for row in nearest[:count][::step]]}
