"""What an operator does with reminders: list them, and drop those of a kind that is gone."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.entities.reminders.schedule import MAX_FAILURES
from clusterkit.entities.reminders.sql import of_ids
from clusterkit.store.logs.anchors import ANCHOR
from clusterkit.store.setup.schema import CRON, NEXT, SEPARATOR, extra_range

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.entities.reminders.rows import Id
    from clusterkit.entities.reminders.schedule import Schedule
    from clusterkit.store.engine import Transaction

_NEXT_KIND: Final = "select min(kind) from ck_reminder where kind > :kind"
_FAILED: Final = f"and (stamp & {MAX_FAILURES}) <> 0"
_MAIN_ROWS: Final = """
select key, name from ck_reminder where kind = :kind and (key, name) > (:key, :name) {}
order by key, name limit :limit"""
# The order of these keys is that of the main rows: no key has a character below a space.
_CRON_ROWS: Final = """
select key from ck_reminder where kind = :kind and key > :key {} order by key limit :limit"""
_BEFORE_END: Final = "and key < :end"
_DROP: Final = f"""
delete from ck_reminder where kind = :kind and every <> {ANCHOR}
and (key, name) >= (:first_key, :first_name) and (key, name) <= (:key, :name)"""  # noqa: S608


class ReminderFilter(NamedTuple):
    """A filter for reminders.

    Attributes:
        kind: The kind of their entities; None for any.
        key: The key of their entity; None for any.
        only_failed: Whether their last delivery must have failed.
    """

    kind: str | None
    key: str | None
    only_failed: bool = False


class FullName(NamedTuple):
    """The full name of a reminder, by which pages are ordered."""

    kind: str
    key: str
    name: str


class ReminderPage(NamedTuple):
    """One page of a list of reminders.

    Attributes:
        reminders: Their schedules, in order.
        last: Where the next page begins; None if there is none.
        now: The store's time.
    """

    reminders: dict[FullName, Schedule]
    last: FullName | None
    now: int


def select(
    which: ReminderFilter, last: FullName, limit: int, transaction: Transaction
) -> ReminderPage:
    """Return up to `limit` reminders that follow `last`."""
    places: list[FullName] = []
    for kind in _kinds(which, last.kind, transaction):
        start = last if kind == last.kind else FullName(kind, "", "")
        ids = ids_after(which, start, limit + 1 - len(places), transaction)
        places += (FullName(kind, *each) for each in ids)
        if places[limit:]:
            break
    found = {}
    for kind in dict.fromkeys(place.kind for place in places[:limit]):
        ids = [place[1:] for place in places[:limit] if place.kind == kind]
        for each, stored in of_ids(kind, ids, transaction).items():
            if stored is not None and (stored.failures or not which.only_failed):
                found[FullName(kind, *each)] = stored
    now = int(transaction.execute("select {wall}")[0][0])
    return ReminderPage(found, places[limit - 1] if places[limit:] else None, now)


def row_kinds(kind: str) -> tuple[str, ...]:
    """Return the values of the column `kind` for a kind's reminders, in the order for `drop`.

    The main rows go first. Extra rows are ignored without their main row, so no partial
    reminder is left.
    """
    return kind, kind + CRON, kind + NEXT


def drop(first: Id, last: FullName, transaction: Transaction) -> None:
    """Delete the rows of one of the `row_kinds`, from `first` to `last`."""
    transaction.execute_by_index(
        _DROP, first_key=first[0], first_name=first[1], **last._asdict()
    )


def _kinds(
    which: ReminderFilter, first: str, transaction: Transaction
) -> Iterator[str]:
    """Yield the selected kinds from `first` on. Each takes one index lookup."""
    if which.kind is not None:
        if which.kind >= first:
            yield which.kind
        return
    kind: str | None = first
    while kind is not None:
        if kind and "/" not in kind:
            yield kind
        [(kind,)] = transaction.execute(_NEXT_KIND, kind=kind)


def ids_after(
    which: ReminderFilter, last: FullName, limit: int, transaction: Transaction
) -> list[Id]:
    """Return key and name of up to `limit` selected rows that follow `last` in its kind."""
    kind, (key, name) = last.kind, max(last[1:], (which.key or "", ""))
    condition = f"{_BEFORE_END * (which.key is not None)} {_FAILED * which.only_failed}"
    _, end = extra_range(which.key or "")  # also above the key's main rows
    values = {"end": end, "limit": limit}
    rows = transaction.execute_by_index(
        _MAIN_ROWS.format(condition), kind=kind, key=key, name=name, **values
    )
    ids = {(row[0], row[1]) for row in rows}
    if which.only_failed:  # a cron reminder counts its failures in its extra row
        start = key + SEPARATOR + name
        query = _CRON_ROWS.format(condition)
        rows = transaction.execute_by_index(
            query, kind=kind + CRON, key=start, **values
        )
        ids |= {row[0].partition(SEPARATOR)[::2] for row in rows}
    return sorted(ids)[:limit]
