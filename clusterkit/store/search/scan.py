"""`Scan`: iterates over the rows of one kind, a page at a time.

A page begins after the last key of the previous page. So a scan keeps no cursor or
transaction open in the database, and may be abandoned at any time.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final, Generic, Self, TypeVar, cast

import trio

from clusterkit.errors import ClusterError, DecodeError
from clusterkit.store.state.rows import check_text

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.store.engine import Row
    from clusterkit.store.store import Store

T = TypeVar("T")

PAGE: Final = 200
"""Rows that one request reads."""

LARGEST: Final = 65_536
"""Most bytes of a value in a page. A larger one is loaded when the scan reaches it."""

_PAGE: Final = """
select key, case when length(value) <= :largest then value end from ck_state
where kind = :kind and key >= :start and value is not null order by key limit :size"""


def after(key: str) -> str:
    """Return the smallest possible key that sorts after `key`. No key contains a NUL."""
    return f"{key}\x01"


class Scan(Generic[T]):
    """An asynchronous iterator. After a failed request or a cancellation it can go on.

    Args:
        store: Has the rows.
        kind: Their kind.
        prefix: The beginning of their keys.
        item: Makes an item of a key and its data. With None, the items are the keys.
    """

    def __init__(
        self,
        store: Store,
        kind: str,
        prefix: str,
        item: Callable[[str, bytes], Awaitable[T]] | None,
    ) -> None:
        self._store = store
        self._kind = kind
        self._prefix = check_text(prefix, "prefix")
        self._item = item
        self._start: str | None = self._prefix
        self._page: deque[Row] = deque()
        self._lock = trio.StrictFIFOLock()  # several readers may share one scan

    def __repr__(self) -> str:
        return f"<Scan of {self._kind}>"

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        async with self._lock:
            return await self._next()

    async def fill(self, items: deque[T]) -> None:
        """Put the next items into a queue if that is empty, or raise as `__anext__` does.

        After the first item it adds only rows that are in memory, up to `LARGEST` bytes.
        """
        async with self._lock:
            if items:  # another reader has filled it meanwhile
                return
            items.append(await self._next())
            size = 0
            while self._page and size < LARGEST:
                key, data = self._page[0]
                if self._item is not None and data is None:
                    return
                try:
                    items.append(await self._item(key, data) if self._item else key)
                except ClusterError:  # the row stays, and raises again in its turn
                    return
                self._page.popleft()
                size += len(data or b"")

    async def _next(self) -> T:
        while self._page or await self._read_page():
            key, data = self._page[0]
            if self._item is None:
                return cast("T", self._page.popleft()[0])
            if data is None:
                _, data = await self._store.load_encoded(self._kind, key)
            if data is None:  # it was deleted meanwhile
                self._page.popleft()
                continue
            try:
                item = await self._item(key, data)
            except DecodeError:  # after any other error, the row comes again
                self._page.popleft()
                raise
            self._page.popleft()
            return item
        raise StopAsyncIteration

    async def _read_page(self) -> bool:
        if self._start is not None:
            rows = await self._store.database().read(
                _PAGE,
                kind=self._kind,
                start=self._start,
                size=PAGE,
                largest=LARGEST if self._item else 0,
            )
            self._page.extend(row for row in rows if row[0].startswith(self._prefix))
            self._start = after(rows[-1][0]) if len(self._page) == PAGE else None
        return bool(self._page)
