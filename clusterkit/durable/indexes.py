"""`Indexes`: builds the indexes of a host's kinds in the background, and queries them."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.actors.durable import indexes_of
from clusterkit.errors import StoreDown, StoreError, StoreReadOnly
from clusterkit.store.search.index_build import build
from clusterkit.store.search.indexes import StoredIndex
from clusterkit.store.search.pages import read_index
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from clusterkit.entities.kind import HostedKind
    from clusterkit.store.database import Database
    from clusterkit.store.search.pages import IndexPage
    from clusterkit.values.rows.index import Index

logger = logging.getLogger("clusterkit.store")

PATIENCE: Final = 3.0
"""Seconds that a query waits for the build of its index. A call's default timeout is five
seconds."""

LOOK_AGAIN: Final = 0.1
"""Seconds between two checks whether that index is built."""

TRY_AGAIN: Final = 60.0
"""Seconds after which a build that the store has refused is tried again."""


class Indexes:
    """The indexes that the durable kinds of one host declare."""

    def __init__(self, database: Database, kinds: Mapping[str, HostedKind]) -> None:
        self._database = database
        self._classes = {name: kind.cls for name, kind in kinds.items()}
        self._stored = {
            (name, index.names): StoredIndex(name, index)
            for name, kind in kinds.items()
            for index in indexes_of(kind.cls)
        }
        self._building: set[StoredIndex] = set()
        self._refusals: dict[StoredIndex, str] = {}
        self._build_lock = trio.StrictFIFOLock()

    def __repr__(self) -> str:
        return f"<Indexes {len(self._stored)}, building {len(self._building)}>"

    def start(self) -> None:
        """Start building the indexes that the store lacks."""
        for stored in self._stored.values():
            self._begin(stored)

    async def page(
        self,
        kind: str,
        index: Index,
        codes: Sequence[bytes],
        *,
        bounds: tuple[bytes, bytes] | None = None,
        descending: bool = False,
        after: bytes | None = None,
        limit: int,
    ) -> IndexPage:
        """Return a page of `read_index`; wait a moment for an index that is being built.

        Raises:
            StoreDown: The store does not answer, or the index is not built yet.
            StoreError: The store has refused to build it.
        """
        stored = self._stored[kind, index.names]
        read = partial(read_index, stored, codes, bounds=bounds)
        work = partial(read, descending=descending, after=after, limit=limit)
        deadline = trio.current_time() + PATIENCE
        while (page := (await self._database.request(work, "read"))[0]) is None:
            self._begin(stored)  # restoring a backup may have removed the index
            if stored in self._refusals:
                raise StoreError(self._refusals[stored])
            if trio.current_time() >= deadline:
                raise StoreDown(
                    f"the index {stored} is still being built; try again later",
                    "not done",
                )
            await trio.sleep(LOOK_AGAIN)
        return page

    def _begin(self, stored: StoredIndex) -> None:
        if stored not in self._building:
            self._building.add(stored)
            self._database.spawn(self._build, stored)

    async def _build(self, stored: StoredIndex) -> None:
        while True:
            try:
                async with self._build_lock:
                    await build(stored, self._database)
                break
            except StoreError as error:
                self._note_refusal(stored, error)
            await trio.sleep(TRY_AGAIN)
        self._refusals.pop(stored, None)
        self._building.remove(stored)

    def _note_refusal(self, stored: StoredIndex, error: StoreError) -> None:
        text = f"the index {stored} cannot be built: {error}"
        if isinstance(error, StoreReadOnly):
            cls = self._classes[stored.kind]
            text += (
                f"; let an administrator run what `cluster-cli store sql --entity "
                f"{stored.kind}={cls.__module__}:{cls.__qualname__}` prints"
            )
        if self._refusals.get(stored) != text:
            log(logger, logging.WARNING, "index_not_built", error=text)
        self._refusals[stored] = text
