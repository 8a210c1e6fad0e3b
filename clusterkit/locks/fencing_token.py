"""Draws the fencing token of a claim, which is also its ticket in the lock's queue.

The tokens of a lock only grow. Each is at least the store's clock in microseconds, so
they go on growing after the sweep has removed the row of an unused lock.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from clusterkit.store.engine import Transaction

# It locks the row until the commit, so claims appear in the order of their tickets.
_DRAW: Final = """
insert into ck_lock as kept (name, size, last) values (:name, :size, {wall})
on conflict (name) do update set last = {most}(kept.last + 1, excluded.last)
returning last, size"""


def next_token(name: str, size: int, transaction: Transaction) -> tuple[int, int]:
    """Return a lock's next token and its stored size, which is `size` for a new lock."""
    [(token, stored)] = transaction.execute(_DRAW, name=name, size=size)
    return token, stored
