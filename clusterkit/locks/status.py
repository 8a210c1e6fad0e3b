"""`LockStatus`: who holds a lock or semaphore, and who waits for it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.frozen import frozen
from clusterkit.locks.queue_sql import parse_owner

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from clusterkit.store.engine import Row


@frozen
class Claimant:
    """A holder of a lock or semaphore, or a waiter.

    Attributes:
        node: Name of its node.
        token: The token that it has or will get.
        shared: Whether others can hold at the same time.
        remaining: Seconds until the store drops it, unless it renews its lease.
    """

    node: str
    token: int
    shared: bool
    remaining: float


@frozen
class LockStatus:
    """A snapshot of a lock or semaphore in the store.

    Attributes:
        size: The size that the semaphore's latest holder or waiter has given. None for an
            unused semaphore, and for a lock.
        holders: The holders, the earliest first.
        waiters: The first waiter of each node, in the order in which they are served.
    """

    size: int | None
    holders: tuple[Claimant, ...]
    waiters: tuple[Claimant, ...]


def status_of(kind: str, rows: Iterable[Row], released: Container[str]) -> LockStatus:
    """Return the status for the rows of `queue_sql.QUEUE`, without released claims."""
    holders: list[Claimant] = []
    waiters: list[Claimant] = []
    total, in_use = 0, None
    for lock_size, ticket, text, weight, remaining_us in rows:
        owner = parse_owner(text)
        if owner.claim_id not in released:
            total, size = total + weight, owner.size or lock_size
            in_use = size if kind == "semaphore" else None
            remaining = max(0.0, remaining_us / 1e6)
            claimant = Claimant(owner.node, ticket, weight < size, remaining)
            holds = total <= size and not owner.is_waiting
            (holders if holds else waiters).append(claimant)
    return LockStatus(in_use, tuple(holders), tuple(waiters))
