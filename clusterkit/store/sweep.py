"""The hourly sweep: removes expired claims, unused locks and the rows of deleted values.

Versions and tokens start at the engine's clock. So a row that is made again after a day
has a higher one than the row that was removed.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import StoreError
from clusterkit.logs import log
from clusterkit.store.compare_and_set import KEPT_US
from clusterkit.store.lease_clock import adopt_clock

if TYPE_CHECKING:
    from clusterkit.store.database import Database
    from clusterkit.store.engine import Transaction

logger = logging.getLogger("clusterkit.store")

INTERVAL: Final = 3_600.0
"""Seconds between two sweeps of a node."""

STEP: Final = 1_000
"""Most rows that one transaction removes, so that it holds up no save for long."""

TIMEOUT: Final = 60.0
"""Seconds for one transaction; PostgreSQL may have to read the whole table."""

# The condition stands twice: PostgreSQL checks only the outer one again if another
# transaction has changed the row meanwhile.
_STATEMENTS: Final = tuple(
    f"delete from {table} where {unused} and ({key}) in "  # noqa: S608 - constants
    f"(select {key} from {table} where {unused} limit :step) returning 1"
    for table, key, unused in (
        ("ck_claim", "name, ticket", "{dead}"),
        (
            "ck_state",
            "kind, key",
            "value is null and version < (select {wall}) - :kept",
        ),
        (
            "ck_lock",
            "name",
            (
                "last < (select {wall}) - :kept and not exists "
                "(select 1 from ck_claim where ck_claim.name = ck_lock.name)"
            ),
        ),
    )
)


async def sweep_hourly(database: Database) -> None:
    """Sweep until cancelled, first at a random time within the hour."""
    await trio.sleep(database.rng.uniform(60.0, INTERVAL))
    while True:
        try:
            await sweep(database)
        except StoreError as error:
            log(logger, logging.WARNING, "store_not_swept", error=error)
        await trio.sleep(INTERVAL)


async def sweep(database: Database) -> None:
    """Remove all rows that are no longer needed."""
    for statement in _STATEMENTS:
        work, removed = partial(_remove, statement), STEP
        while removed == STEP:
            removed = await database.transact(work, timeout=TIMEOUT)


def _remove(statement: str, transaction: Transaction) -> int:
    adopt_clock(transaction)
    return len(transaction.execute(statement, step=STEP, kept=KEPT_US))
