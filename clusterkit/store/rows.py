"""`Rows`: compare-and-set on the rows of `ck_state`, in batches.

A deleted value leaves a tombstone: a row with a version and no data. Here a tombstone is
replaced only by a save that names its version. Otherwise the retry of a first save would
take effect a second time, after another writer has deleted the value.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.errors import ConfigError, Stale, StoreDown, StoreError
from clusterkit.store.batch import BatchQueue
from clusterkit.store.compare_and_set import (
    Save,
    find_saved,
    save_all,
    save_with,
    stamp_for,
)
from clusterkit.store.engine import OneStatement
from clusterkit.store.snapshots import read_snapshots

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.store.compare_and_set import Versioned
    from clusterkit.store.database import Database
    from clusterkit.store.engine import Transaction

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
        raise ConfigError(
            f"{what} {text[:50]!r} has a surrogate; use valid Unicode"
        ) from None
    if len(data) > most:
        raise ConfigError(
            f"{what} {text[:50]!r}… has {len(data)} bytes, and at most {most} are "
            "allowed; use a hash of it"
        )
    if "\0" in text:
        raise ConfigError(f"{what} {text[:50]!r} has a NUL character; escape it")
    # psycopg would write the name of an enum's member, and SQLite its value.
    return text if type(text) is str else data.decode()


class Rows:
    """The rows of all kinds.

    Attributes:
        loads: The queue of loads.
        saves: The queue of saves.
    """

    def __init__(self, database: Database) -> None:
        self._database = database
        self.loads: BatchQueue[tuple[str, str], Versioned]
        self.loads = BatchQueue(database, self._load_batch)
        self.saves: BatchQueue[Save, int] = BatchQueue(database, self.save_batch)

    def __repr__(self) -> str:
        return f"<Rows of {self._database.location}>"

    async def load(self, kind: str, key: str) -> Versioned:
        """Return the version and data of a row or tombstone; (0, None) for neither."""
        names = check_text(kind, "kind", MAX_KIND), check_text(key, "key")
        return await self.loads.submit(names)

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
        work = partial(save_with, save, also)
        saved, in_doubt = await self._database.request(work, "transaction")
        if saved is None:
            raise _refusal(save, in_doubt=in_doubt)
        return saved

    async def _load_batch(self, keys: list[tuple[str, str]]) -> list[Versioned]:
        work = OneStatement(read_snapshots, keys, (), self.loads.limit.room)
        found, _ = await self._database.request(work, "read")
        return [(one.version or 0, one.data) for one in found]

    async def save_batch(self, saves: list[Save]) -> list[int | StoreError]:
        """Run saves as one transaction; return the new version or the refusal of each."""
        # Of several saves with one key and version, all but the first are stale.
        first: dict[tuple[str, str, int], Save] = {}
        for save in saves:
            first.setdefault((save.kind, save.key, max(save.version, 0)), save)
        tried = list(first.values())
        saved, in_doubt = await self._database.request(
            OneStatement(save_all, tried), "save"
        )
        doubtful = [save for save in tried if in_doubt and save.stamp not in saved]
        if doubtful:
            with suppress(StoreError):  # they stay in doubt
                work = partial(find_saved, doubtful)
                saved |= (await self._database.request(work, "read"))[0]
        stamps = {save.stamp for save in doubtful}
        return [
            saved.get(save.stamp) or _refusal(save, in_doubt=save.stamp in stamps)
            for save in saves
        ]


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
