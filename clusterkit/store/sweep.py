"""The hourly sweep: removes expired claims and outcomes, unused locks and tombstones.

Versions and fencing tokens start at the store's current time. So if a row is removed after
a day and then created again, its version or token is still higher than that of the removed
row.

There is no index of the unneeded rows on PostgreSQL, because it would prevent in-place
(HOT) updates of the other rows. So a sweep reads a table in steps, and stops when the steps
find little to remove. The next sweep, on any node, continues from that position. Thus the
cost of a sweep depends on how much it removes, and not on the size of the table. Outcomes
are the exception: the sweep finds them through their index on `expires`.
"""

from __future__ import annotations

import json
import logging
from functools import partial
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import trio

from clusterkit.errors import StoreError
from clusterkit.store.setup.preparation import may_write
from clusterkit.store.setup.schema import EXPIRING, OUTCOMES
from clusterkit.store.state.compare_and_set import KEPT_US
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.store.database import Database
    from clusterkit.store.engine import Row, Transaction

logger = logging.getLogger("clusterkit.store")

INTERVAL: Final = 3_600.0
"""Seconds between two sweeps of a node."""

STEP: Final = 1_000
"""Most rows that one transaction examines, so that it holds up no save for long."""

IDLE_STEPS: Final = 20
"""A sweep moves on to the next table after this many steps that each removed at most 1 % of
their rows."""

TIMEOUT: Final = 60.0
"""Seconds for one step."""

# The condition is checked twice, because a row may change before it is locked. Locked rows
# are skipped: a commit locks its rows in another order, so waiting for a lock could
# deadlock.
_REMOVE: Final = {
    "postgresql": """
delete from {table} where ctid = any(array(select ctid from {table} where ctid = any(array(
  select ctid from (select ctid, {unused} as is_unused {rows} limit :step) step
  where is_unused)) and {unused} for update skip locked)) returning {result}""",
    "sqlite": """
delete from {table} where ({key}) in (
  select {key} from (select {key}, {unused} as is_unused {rows} limit :step)
  where is_unused) returning {result}""",
}

_CURSOR: Final = "from ck_state where kind = '_sweep' and key = :name"
_SET_CURSOR: Final = """
insert into ck_state (kind, key, version, stamp, value)
values ('_sweep', :name, {wall}, 0, :data)
on conflict (kind, key) do update set version = excluded.version, value = excluded.value"""


class Garbage(NamedTuple):
    """The rows of a table that are no longer needed.

    Attributes:
        name: The table's name without the prefix.
        first: The columns of its primary key, each with a lower bound of its values.
        unused: The condition that the unneeded rows meet.
        sqlite_index: The condition of a partial index on SQLite that contains all unneeded
            rows.
        values: The parameters of `unused`.
    """

    name: str
    first: dict[str, Any]
    unused: str
    sqlite_index: str = "true"
    values: Mapping[str, int] = MappingProxyType({})

    def remove(self, rows: str, transaction: Transaction, **parameters: Any) -> int:
        """Remove the unneeded rows among the first `STEP` of `rows`; return their number.

        Args:
            rows: A query of the table without its `select` list, sorted by an index.
            transaction: Runs the statement.
            parameters: The parameters of that query.
        """
        return len(self.delete(rows, "1", transaction, **parameters))

    def delete(
        self, rows: str, result: str, transaction: Transaction, **parameters: Any
    ) -> list[Row]:
        """Do the work of `remove`; return the columns `result` of each removed row."""
        statement = _REMOVE[transaction.dialect.engine].format(
            table=f"ck_{self.name}",
            key=", ".join(self.first),
            unused=f"({self.unused})",
            rows=rows,
            result=result,
        )
        parameters |= self.values
        return transaction.execute_by_index(statement, step=STEP, **parameters)

    def remove_oldest(self, least: int, transaction: Transaction) -> list[int]:
        """Remove up to `STEP` expired rows with `expires >= least`; return their `expires`.

        The table needs an index on `expires` with the condition `EXPIRING`.
        """
        rows = f"from ck_{self.name} where {EXPIRING} and expires >= :least and {self.unused}"
        rows += " order by expires"
        found = self.delete(rows, "expires", transaction, least=least)
        return [row[0] for row in found]

    async def remove_expired(self, database: Database) -> None:
        """Repeat `remove_oldest` until it finds only a few rows.

        Each step begins where the previous step has ended. Otherwise it would scan the
        removed rows again, because PostgreSQL keeps them while an older transaction is
        open.
        """
        removed = [-(1 << 63)]
        while True:
            work = partial(self.remove_oldest, max(removed))
            removed = await database.transact(work, timeout=TIMEOUT)
            # Do not wait for an empty step, because more rows expire all the time.
            if len(removed) <= STEP // 100:
                return


_OUTCOMES: Final = Garbage(
    "task_outcome",
    {"kind": "", "key": "", "name": "", "task_key": ""},
    "expires <= (select {wall}) and expires <= :past",
)
_OLD: Final = f"< (select {{wall}}) - {KEPT_US}"
_UNCLAIMED: Final = "(select 1 from ck_claim where name = ck_lock.name limit 1) is null"
_GARBAGE: Final = (
    Garbage("claim", {"name": "", "ticket": 0}, "{dead}"),
    Garbage(
        "state",
        {"kind": "", "key": ""},
        f"value is null and version {_OLD}",
        "value is null",
    ),
    Garbage("lock", {"name": ""}, f"last {_OLD} and {_UNCLAIMED}"),
)


async def sweep_hourly(database: Database) -> None:
    """Sweep until cancelled, first at a random time within the hour."""
    clock = database.sweep_clock
    await trio.sleep(database.rng.uniform(60.0, INTERVAL))
    while True:
        try:
            await clock.read_steady()
            await sweep(database, clock.surely_past())
        except StoreError as error:
            log(logger, logging.WARNING, "store_not_swept", error=error)
        await trio.sleep(INTERVAL)


async def sweep(database: Database, past: int = 1 << 62) -> None:
    """Remove unneeded claims, tombstones and locks, and outcomes that expired by `past`."""
    for garbage in _GARBAGE:
        await sweep_table(garbage, database)
    if await database.read_in_background(partial(may_write, OUTCOMES)):
        await _OUTCOMES._replace(values={"past": past}).remove_expired(database)


async def sweep_table(garbage: Garbage, database: Database) -> None:
    """Go on from where the last sweep has stopped, at most to the end of the table."""
    name, idle = garbage.name, 0
    kept = await database.read(f"select value {_CURSOR}", name=name)
    cursor = json.loads(kept[0][0]) if kept else garbage.first.values()
    while cursor and idle < IDLE_STEPS:
        work = partial(_step, garbage, tuple(cursor))
        removed, cursor = await database.transact(work, timeout=TIMEOUT)
        idle += removed <= STEP // 100
    if cursor:
        data = json.dumps(cursor).encode()
        await database.transact(lambda t: t.execute(_SET_CURSOR, name=name, data=data))
    elif kept:
        await database.transact(lambda t: t.execute(f"delete {_CURSOR}", name=name))


def _step(garbage: Garbage, cursor: Row, transaction: Transaction) -> tuple[int, Row]:
    """Sweep one step; return the number of removed rows, and the key to continue from.

    The key is () at the end of the table.
    """
    key, given = ", ".join(garbage.first), dict(zip(garbage.first, cursor, strict=True))
    among = garbage.sqlite_index if transaction.dialect.engine == "sqlite" else "true"
    rows = (
        f"from ck_{garbage.name} where {among} "
        f"and ({key}) >= (:{', :'.join(given)}) order by {key}"
    )
    following = transaction.execute_by_index(
        f"select {key} {rows} limit 1 offset :step", step=STEP, **given
    )
    return garbage.remove(rows, transaction, **given), following[0] if following else ()
