"""The store and its tables as other threads see them. Both fronts add the methods."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Generic, TypeVar

from clusterkit.bridge.facades import B_co, Part
from clusterkit.store.store import Store
from clusterkit.store.table import Table

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

T = TypeVar("T")


class StoreFacts(Part[B_co, Store]):
    """What any thread may read of the store."""

    @property
    def is_configured(self) -> bool:
        """Whether the node has a store."""
        return self._itself.is_configured


class TableFacts(Part[B_co, Table]):
    """What any thread may read of a table.

    The table is looked up at each use, so that one of `process_node` survives a fork.
    """

    def __init__(self, bridge: B_co, name: str) -> None:
        super().__init__(bridge, lambda node: node.store.table(name))
        self.name = name


class ScanThere(Generic[T]):
    """Iterates over a table or a kind; all methods run in the node's thread."""

    def __init__(self, scan: AsyncIterator[T]) -> None:
        self._scan = scan
        self._kept: deque[T] = deque()

    async def next(self) -> T:
        """Return the next item, or raise `StopAsyncIteration`."""
        return self._kept.popleft() if self._kept else await anext(self._scan)

    async def keep(self, item: T) -> None:
        """Keep an item for the next `next`, since its receiver was cancelled."""
        self._kept.append(item)
