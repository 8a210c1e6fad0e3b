"""The command `locks`. It reads the store of the connected node, and asks the members."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from clusterkit.composition.commands.listing import (
    ListingCommand,
    cursor_in,
    prefix_in,
)
from clusterkit.locks.listing import lock_page
from clusterkit.node.commands.paging import (
    cursor,
    limit_in,
    page_of,
)
from clusterkit.node.commands.specs.listings import LOCKS, MAX_CLAIMS


class LocksCommand(ListingCommand):
    """One `locks` command."""

    spec = LOCKS

    async def run(self) -> dict[str, Any]:
        """Return the locks, with the numbers of waiters that the members tell."""
        limit, last = limit_in(self.values), "/".join(cursor_in(self.values, 2))
        prefix = prefix_in(self.values)
        found = await self.read(lock_page, prefix, last, limit + 1, MAX_CLAIMS)
        queues, after = page_of(found, limit, lambda q: cursor(q.type, q.name))
        keys = [f"{queue.type}/{queue.name}" for queue in queues]
        counts, unanswered = await self.ask_members("lock_waiters", keys)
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
            for n, queue in enumerate(queues)
        ]
        return {"locks": locks, "unanswered": unanswered, "after": after}
