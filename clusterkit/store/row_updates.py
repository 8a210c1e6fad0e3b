"""`RowUpdates`: load a row, change it and save it, again while it is stale.

The tasks of one node take turns at a key. Otherwise n of them would need n²/2 saves.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, TypeVar
from weakref import WeakValueDictionary

import trio

from clusterkit.actors.turn import earlier_turns
from clusterkit.core.backoff import Backoff
from clusterkit.errors import Stale, StoreDown, StoreReadOnly
from clusterkit.store.rows import check_text

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.store.database import Database
    from clusterkit.store.engine import Transaction
    from clusterkit.store.rows import Rows

R = TypeVar("R")


class _Turn:
    """The line of tasks at one key; it is freed with the last of them."""

    def __init__(self) -> None:
        self.lock = trio.StrictFIFOLock()
        self.outages = 0


class RowUpdates:
    """The updates of one node."""

    def __init__(self, database: Database, rows: Rows) -> None:
        self._database = database
        self._rows = rows
        self._turns: WeakValueDictionary[tuple[str, str], _Turn]
        self._turns = WeakValueDictionary()

    def __repr__(self) -> str:
        return f"<RowUpdates of {len(self._turns)} keys>"

    async def apply(
        self,
        kind: str,
        key: str,
        change: Callable[[bytes | None], tuple[bytes | None, R]],
        also: Callable[[Transaction], object] | None = None,
    ) -> R:
        """Save what `change` makes of a row's data, at most once; return its result.

        Unchanged data is saved, too. The new version keeps an earlier write that was
        given up from taking effect after this one. For `also` see `Rows.save`.
        """
        await earlier_turns()
        turn = self._turns.setdefault((kind, check_text(key, "key")), _Turn())
        outages = turn.outages
        async with turn.lock:
            if turn.outages != outages:  # else each task in line would add a time limit
                text = f"the store {self._database.location} is not available"
                raise StoreDown(text, "not done")
            try:
                return await self._repeat(kind, key, change, also)
            except (StoreDown, StoreReadOnly):
                turn.outages += self._database.is_down  # not for one lost answer
                raise

    async def _repeat(
        self,
        kind: str,
        key: str,
        change: Callable[[bytes | None], tuple[bytes | None, R]],
        also: Callable[[Transaction], object] | None,
    ) -> R:
        backoff = Backoff(0.001, 0.01, inf, 0.01)
        while True:
            version, old = await self._rows.load(kind, key)
            new, result = change(old)
            try:
                await self._rows.save(kind, key, version, new, also)
            except Stale:
                await trio.sleep(backoff.next_pause(0.0, self._database.rng))
            else:
                return result
