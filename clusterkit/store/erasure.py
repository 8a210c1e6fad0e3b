"""`Erasure`: when a key's value is deleted, removes the key's rows from the other tables."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.store.answer_rows import erase_answers
from clusterkit.store.limits.transaction import erase_waits
from clusterkit.store.logs.rows import discard
from clusterkit.store.setup.preparation import exists, may_write
from clusterkit.store.setup.schema import (
    COPY,
    CRON,
    INTENTS,
    LIMITS,
    NEXT,
    OUTCOMES,
    TICKERS,
    extra_range,
)
from clusterkit.store.tasks.alarm_rows import ALARMS

if TYPE_CHECKING:
    from clusterkit.store.engine import Row, Transaction
    from clusterkit.store.setup.schema import Addition

# A reminder may have extra rows, for its cron line and its next time.
_EXTRA_REMINDERS: Final = "delete from ck_reminder where kind in (:cron, :next) and key > :low and key < :high"

_ALARMS: Final = "delete from ck_reminder where kind = :kind and key = :key"
_TICKER: Final = "delete from ck_state where kind = :kind and key = :key"
_INTENTS: Final = "delete from ck_intent where kind = :kind and key = :key"
_OUTCOMES: Final = """
delete from ck_task_outcome where kind = :kind and key = :key returning id"""


class Erasure:
    """The removal of one key. Posts that it has sent to others stay, and are still delivered.

    Attributes:
        kind: Its kind.
        key: The key.
        counts: How many rows were removed from each table. If the key had logs, `entries`
            counts their entries, which so far are only hidden. `outcomes` is left out if it
            is 0.
        now: The host's time, in microseconds since 1970.
        skipped: The tables that were left unchanged, because the database user lacks
            privileges on them. The log tables are never listed; see `logs.anchors`.
    """

    def __init__(self, kind: str, key: str) -> None:
        self.kind = kind
        self.key = key
        self.counts = dict.fromkeys(("reminders", "tasks", "posts", "answers"), 0)
        self.now = 0
        self.skipped: set[str] = set()
        self._transaction: Transaction | None = None

    def __repr__(self) -> str:
        return f"<Erasure of {self.kind} {self.key!r}>"

    @property
    def is_in_log(self) -> bool:
        """Whether a reader has kept SQLite from emptying its write-ahead log."""
        return self._transaction is not None and self._transaction.is_log_kept

    def run(self, transaction: Transaction) -> None:
        """Remove the rows, in the transaction that deletes the value."""
        kind, key = self.kind, self.key
        self.remove(transaction, "reminder")
        self.remove_work(transaction)
        if exists(transaction, "answer"):
            self.counts["answers"] = erase_answers(kind, key, self.now, transaction)
        if self._check_rights(INTENTS, transaction):
            transaction.execute(_INTENTS, kind=kind, key=key)
        if self._check_rights(OUTCOMES, transaction) and (
            outcomes := transaction.execute(_OUTCOMES, kind=kind, key=key)
        ):
            self.counts["outcomes"] = sum(id_ != COPY for (id_,) in outcomes)
        if entries := discard(kind, key, transaction):
            self.counts["entries"] = entries
        transaction.execute(_ALARMS, kind=kind + ALARMS, key=key)
        transaction.execute(_TICKER, kind=TICKERS + kind, key=key)
        low, high = extra_range(key)
        extras = {"cron": kind + CRON, "next": kind + NEXT}
        transaction.execute(_EXTRA_REMINDERS, **extras, low=low, high=high)
        if self._check_rights(LIMITS, transaction):
            erase_waits(kind, key, transaction)
        transaction.erases, self._transaction = True, transaction

    def _check_rights(self, addition: Addition, transaction: Transaction) -> bool:
        """Return whether we may write these tables. If not, note existing ones as skipped."""
        is_allowed = may_write(addition, transaction)
        if not is_allowed and exists(transaction, addition.tables[0]):
            self.skipped.update(transaction.dialect.prefix + t for t in addition.tables)
        return is_allowed

    def remove_work(self, transaction: Transaction) -> None:
        """Remove the tasks and posts."""
        self.remove(transaction, "task")
        self.remove(transaction, "post")

    def remove(
        self, transaction: Transaction, table: str, columns: str = "1", **values: object
    ) -> list[Row]:
        """Delete and count the key's rows in a table, if it exists; return their `columns`."""
        if not exists(transaction, table):
            return []
        sql = f"delete from ck_{table} where kind = :kind and key = :key returning {columns}"  # noqa: S608
        rows = transaction.execute(sql, kind=self.kind, key=self.key, **values)
        self.counts[f"{table}s"] = len(rows)
        return rows
