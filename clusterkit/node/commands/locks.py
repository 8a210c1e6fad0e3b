"""The command `locks`. It reads the store of the connected node, and asks the members."""

from __future__ import annotations

from dataclasses import asdict
from functools import partial
from typing import TYPE_CHECKING, Any

from clusterkit.locks.listing import lock_page
from clusterkit.node.commands.other_nodes import ask_members
from clusterkit.node.commands.paging import cursor, cursor_in, limit_in, prefix_in
from clusterkit.node.commands.specs.locks import MAX_CLAIMS

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from clusterkit.runtime.runtime import Runtime
    from clusterkit.store.database import Database


async def run_locks(
    runtime: Runtime,
    members: Sequence[str],
    database: Database,
    values: Mapping[str, Any],
) -> dict[str, Any]:
    """Return the result of the command for its options.

    Raises:
        ConfigError: An option is not allowed.
        StoreError: The store has failed.
    """
    limit, last = limit_in(values), "/".join(cursor_in(values, 2))
    work = partial(lock_page, prefix_in(values), last, limit + 1, MAX_CLAIMS)
    found = await database.read_in_background(work)
    keys = [f"{queue.type}/{queue.name}" for queue in found[:limit]]
    asked = members if keys else ()
    counts, unanswered = await ask_members(runtime, asked, "lock_waiters", keys)
    locks = [
        {
            "type": queue.type,
            "name": queue.name,
            "size": queue.status.size,
            "holders": [asdict(holder) for holder in queue.status.holders],
            "waiters": [asdict(waiter) for waiter in queue.status.waiters],
            "more": queue.more,
            "waiting": sum(own[n] for own in counts.values())
            + sum(waiter.node not in counts for waiter in queue.status.waiters),
        }
        for n, queue in enumerate(found[:limit])
    ]
    after = cursor(*found[limit - 1][:2]) if found[limit:] else None
    return {"locks": locks, "unanswered": unanswered, "after": after}
