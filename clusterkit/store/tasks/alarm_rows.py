"""The alarms of parked tasks.

An alarm is a row of `ck_reminder`, under a kind that no scheduler of reminders reads. Its
name is the id of its task.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from clusterkit.store.engine import Transaction


ALARMS: Final = "/tasks"
"""Follows an entity's kind in the rows of its alarms."""


def make_alarms_due(kind: str, key: str, transaction: Transaction) -> None:
    """Wake the parked tasks of an entity soon, since its state was changed in the store."""
    transaction.execute(
        "update ck_reminder set due = {wall}, retry = {wall} "
        "where kind = :kind and key = :key",
        kind=kind + ALARMS,
        key=key,
    )
