"""The alarms that wake parked tasks, which are unloaded from memory while they wait.

An alarm is a row of `ck_reminder`, under a kind that the scheduler of reminders does not
read. The alarm's name is the id of its task.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from clusterkit.store.engine import Transaction


ALARMS: Final = "/tasks"
"""The `kind` of an alarm's row is the entity's kind plus this suffix."""


def make_alarms_due(kind: str, key: str, transaction: Transaction) -> None:
    """Wake an entity's parked tasks soon, because the entity's stored state was changed."""
    transaction.execute(
        "update ck_reminder set due = {wall}, retry = {wall} "
        "where kind = :kind and key = :key",
        kind=kind + ALARMS,
        key=key,
    )
