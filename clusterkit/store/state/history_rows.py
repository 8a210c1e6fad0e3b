"""The rows of `ck_state` that hold a history of fields, as JSON.

Each kind with a typed state has one (`entities/field_history.py`), and the classes in tables and in the
values of `dump` share another (`class_history.py`).
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.store.engine import Transaction

CLASSES: Final = ""
"""The key of the history of classes. That of a kind's history is the kind's name."""

_READ: Final = "select value from ck_state where kind = '_fields' and key = :key"
# A lock would not do, since the row may not exist yet.
_REPLACE: Final = """
insert into ck_state as kept (kind, key, version, stamp, value)
values ('_fields', :key, 1, 0, :new)
on conflict (kind, key) do update set value = excluded.value
where coalesce(kept.value, :old) = :old returning 1"""


def read_history(key: str, transaction: Transaction) -> bytes | None:
    """Return a history, if the store has it."""
    rows = transaction.execute(_READ, key=key)
    return rows[0][0] if rows else None


def update_history(
    key: str, change: Callable[[Any], Any], transaction: Transaction
) -> bytes:
    """Replace a history by what `change` makes of its entries; return the new history.

    If another node writes the row in between, `change` runs again on that node's entries.
    """
    while True:
        old = read_history(key, transaction) or b"{}"
        new = json.dumps(change(json.loads(old)), sort_keys=True).encode()
        if new == old or transaction.execute(_REPLACE, key=key, old=old, new=new):
            return new
