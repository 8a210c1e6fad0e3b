"""`Rows` and `RowUpdates`: compare-and-set on the rows of `ck_state`, in batches.

A deleted value leaves a tombstone: a row with a version and no data. In this module, a save
replaces a tombstone only if the save expects the tombstone's version. If version 0 were
enough, the retry of a key's first save could take effect a second time, after another
writer has deleted the value.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from inspect import isawaitable
from math import inf
from operator import itemgetter
from typing import TYPE_CHECKING, Final, TypeAlias, TypeVar
from weakref import WeakValueDictionary

import trio

from clusterkit.actors.turn import earlier_turns
from clusterkit.core.backoff import Backoff
from clusterkit.errors import ConfigError, Stale, StoreDown, StoreError, StoreReadOnly
from clusterkit.errors.refused_input import past_limit
from clusterkit.names import key_text
from clusterkit.store.engine import OneStatement
from clusterkit.store.state.batch import BatchQueue
from clusterkit.store.state.compare_and_set import (
    Save,
    SaveBatch,
    find_saved,
    save_with,
    stamp_for,
)
from clusterkit.store.state.load_query import TIMER_MARK, read_snapshots

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.store.database import Database
    from clusterkit.store.engine import Transaction
    from clusterkit.store.state.compare_and_set import AfterSaves, Versioned
    from clusterkit.store.state.load_query import KeySnapshot
    from clusterkit.store.state.statements import LoadSubquery

R = TypeVar("R")

Changed: TypeAlias = tuple[bytes | None, R]
"""The new data of a row, and the result of the update."""

MAX_KIND: Final = 255
"""Most bytes of a kind in the store."""

MAX_KEY: Final = 1_024
"""Most bytes of a key in the store. An entry of a PostgreSQL index has at most 2,704."""


def check_text(text: object, what: str, most: int = MAX_KEY) -> str:
    """Return text that every engine can keep in an index.

    Raises:
        ConfigError: It is not text, has more than `most` bytes, a NUL or a surrogate.
    """
    if not isinstance(text, str):
        raise ConfigError(f"{what} must be text, not {text!r:.100}; use str()")
    try:
        data = text.encode()
    except UnicodeEncodeError:
        raise past_limit(
            ConfigError(f"{what} {text[:50]!r} has a surrogate; use valid Unicode")
        ) from None
    if len(data) > most:
        raise past_limit(
            ConfigError(
                f"{what} {text[:50]!r}… has {len(data)} bytes, and at most {most} are "
                "allowed; use a hash of it"
            )
        )
    if "\0" in text:
        raise past_limit(
            ConfigError(f"{what} {text[:50]!r} has a NUL character; escape it")
        )
    # For a subclass of `str`, such as an enum member, return a plain `str`. The stored
    # text then does not depend on how a database driver treats that class.
    return text if type(text) is str else data.decode()


def check_key(key: object) -> str:
    """Return the text of a key, which may be an `int` or a `UUID`; see `check_text`."""
    return check_text(key if type(key) is str else key_text(key), "key")


class Rows:
    """The rows of all kinds.

    Attributes:
        loads: The queue of loads.
        saves: The queue of saves.
        marked_kinds: The kinds whose loads include `TIMER_MARK`.
    """

    def __init__(self, database: Database) -> None:
        self._database = database
        self.marked_kinds: set[str] = set()
        self.loads: BatchQueue[tuple[str, str], KeySnapshot]
        self.loads = BatchQueue(database, self._load_batch)
        self.saves: BatchQueue[Save, int] = BatchQueue(database, self.save_batch)

    def __repr__(self) -> str:
        return f"<Rows of {self._database.location}>"

    async def load(self, kind: str, key: str) -> Versioned:
        """Return the version and data of a row or tombstone; (0, None) for neither."""
        found = await self.snapshot(kind, key)
        return found.version or 0, found.data

    def snapshot(self, kind: str, key: str) -> Awaitable[KeySnapshot]:
        """Load a row together with the store's time, and with `mark_subqueries`."""
        names = check_text(kind, "kind", MAX_KIND), check_text(key, "key")
        return self.loads.submit(names)

    def mark_subqueries(self, keys: list[tuple[str, str]]) -> tuple[LoadSubquery, ...]:
        """Return the subquery for marks, if a batch of loads needs it."""
        is_needed = not self.marked_kinds.isdisjoint(map(itemgetter(0), keys))
        return (TIMER_MARK,) if is_needed else ()

    async def save(
        self,
        kind: str,
        key: str,
        version: int,
        data: bytes | None,
        also: Callable[[Transaction], object] | None = None,
    ) -> int:
        """Replace the row that `load` returned, at most once; return its new version.

        `also` runs in the same transaction, if the save takes effect.

        Raises:
            Stale: The row has another version, and this save has not taken effect.
            StoreDown: Its `outcome` says whether the save may have taken effect.
        """
        kind, key = check_text(kind, "kind", MAX_KIND), check_text(key, "key")
        if type(version) is not int or not 0 <= version < 2**63:
            raise ConfigError(
                f"version must be what load or save returned, not {version!r:.100}"
            )
        stamp = stamp_for(self._database.rng.getrandbits(62), data)
        save = Save(kind, key, version, stamp, data)
        if also is None:
            return await self.saves.submit(save, len(data or b""))
        [saved] = await self.save_batch(
            [save], lambda _, transaction: also(transaction)
        )
        if isinstance(saved, StoreError):
            raise saved
        return saved

    async def _load_batch(self, keys: list[tuple[str, str]]) -> list[KeySnapshot]:
        subqueries = self.mark_subqueries(keys)
        work = OneStatement(read_snapshots, keys, subqueries, self.loads.size.room)
        return (await self._database.request(work, "read"))[0]

    async def save_batch(
        self, saves: list[Save], also: AfterSaves | None = None
    ) -> list[int | StoreError]:
        """Run saves as one transaction; return the new version or the refusal of each."""
        tried = saves
        if len(saves) > 1:  # of those with one key and version, only the first can win
            first: dict[tuple[str, str, int], Save] = {}
            for save in saves:
                first.setdefault((save.kind, save.key, max(save.version, 0)), save)
            tried = list(first.values())
        if also is None:
            saved, in_doubt = await self._database.request(SaveBatch(tried), "save")
        else:
            work = partial(save_with, tried, also)
            saved, in_doubt = await self._database.request(work, "transaction")
        doubtful = {s.stamp: s for s in tried if in_doubt and s.stamp not in saved}
        if doubtful:
            with suppress(StoreError):  # they stay in doubt
                work = partial(find_saved, list(doubtful.values()))
                saved |= (await self._database.request(work, "read"))[0]
        return [
            saved.get(save.stamp) or _refusal(save, in_doubt=save.stamp in doubtful)
            for save in saves
        ]


class _KeyQueue:
    """The tasks that wait to update one key. The object is freed when the last task leaves."""

    def __init__(self) -> None:
        self.lock = trio.StrictFIFOLock()
        self.outages = 0


class RowUpdates:
    """Atomic updates: loads a row, changes it and saves it, and repeats if the save is stale.

    The tasks of one node update a key one at a time. Otherwise n concurrent tasks would
    conflict with each other, and need n²/2 saves.
    """

    def __init__(self, database: Database, rows: Rows) -> None:
        self._database = database
        self._rows = rows
        self._queues: WeakValueDictionary[tuple[str, str], _KeyQueue]
        self._queues = WeakValueDictionary()

    def __repr__(self) -> str:
        return f"<RowUpdates of {len(self._queues)} keys>"

    async def apply(
        self,
        kind: str,
        key: str,
        change: Callable[[bytes | None], Changed[R] | Awaitable[Changed[R]]],
        also: Callable[[Transaction], object] | None = None,
    ) -> R:
        """Save what `change` makes of a row's data, at most once; return its result.

        The row is saved even if its data is unchanged. That raises its version, so an
        earlier write that was given up cannot take effect after this one. For `also` see
        `Rows.save`.
        """
        await earlier_turns()
        queue = self._queues.setdefault((kind, check_text(key, "key")), _KeyQueue())
        outages = queue.outages
        async with queue.lock:
            # If the store went down while this task was queued, fail at once. Otherwise
            # each queued task in turn would wait for a whole timeout.
            if queue.outages != outages:
                text = f"the store {self._database.location} is not available"
                raise StoreDown(text, "not done")
            try:
                return await self._repeat(kind, key, change, also)
            except (StoreDown, StoreReadOnly):
                # A single lost answer does not count as an outage.
                queue.outages += self._database.is_down
                raise

    async def _repeat(
        self,
        kind: str,
        key: str,
        change: Callable[[bytes | None], Changed[R] | Awaitable[Changed[R]]],
        also: Callable[[Transaction], object] | None,
    ) -> R:
        backoff = Backoff(0.001, 0.01, inf, 0.01)
        while True:
            version, old = await self._rows.load(kind, key)
            changed = change(old)
            new, result = await changed if isawaitable(changed) else changed
            try:
                await self._rows.save(kind, key, version, new, also)
            except Stale:
                await trio.sleep(backoff.next_pause(0.0, self._database.rng))
            else:
                return result


def _refusal(save: Save, *, in_doubt: bool) -> StoreError:
    row = f"{save.kind} {save.key!r:.100}"
    if in_doubt:
        return StoreDown(
            f"it is unknown whether {row} was saved: the store's answer was lost, and "
            "the row may have the version of another save; load it again"
        )
    return Stale(
        f"another writer has changed {row} since version {max(save.version, 0)}; "
        "load it again"
    )
