"""The rows of *orphans*, which are running attempts whose records have been deleted.

Such an attempt keeps running. Its host adds a row to the store, so that the command `tasks` still
lists the attempt on every host. `tasks cancel` deletes the row, and the host then kills the worker.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from clusterkit.store.engine import Transaction

_ADD: Final = """insert into ck_state (kind, key, version, stamp, value)
values ('_orphan', :key, 1, {wall}, :value) on conflict do nothing"""
_READ: Final = "select key, stamp, {wall}, value from ck_state where kind = '_orphan'"
_REMOVE: Final = (
    "delete from ck_state where kind = '_orphan' and key = :key returning 1"
)


class Orphan(NamedTuple):
    """The row of one orphan. `since` is when the row was added, and `now` is when it was read."""

    kind: str
    path: str
    claim: str
    since: int
    now: int


def add_orphan(
    id: str, kind: str, path: str, claim: str, transaction: Transaction
) -> None:
    """Add the row for an orphan, given the id of its task."""
    value = json.dumps({"kind": kind, "path": path, "claim": claim})
    transaction.execute(_ADD, key=id, value=value.encode())


def read_orphans(transaction: Transaction) -> dict[str, Orphan]:
    """Return all orphans by the ids of their tasks."""
    found = {}
    for key, since, now, data in transaction.execute_by_index(_READ):
        value = json.loads(bytes(data))
        found[key] = Orphan(value["kind"], value["path"], value["claim"], since, now)
    return found


def remove_orphan(id: str, transaction: Transaction) -> bool:
    """Delete the row of an orphan, given the id of its task; return whether the row existed."""
    return bool(transaction.execute(_REMOVE, key=id))
