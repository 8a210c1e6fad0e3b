"""Asks a node for one snapshot, or one list of actors, after the other."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

import trio

from clusterkit.cli.live.page import actors_page, cluster_page
from clusterkit.errors import ProtocolError
from clusterkit.node.overview.serialization import from_plain
from clusterkit.node.overview.snapshot import Snapshot

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.cli.live.page import LivePage

T = TypeVar("T")

Ask: TypeAlias = "Callable[..., Awaitable[Any]]"
"""Sends the typed command to the node, with further values as keywords."""

RETRY_AFTER: Final = 0.5
ACTORS_PER_SECOND: Final = 1000
"""A node with more actors than this is asked less often than once a second."""


def checked(cls: type[T], answer: object) -> T:
    """Return the node's answer as a `cls`, or raise `ProtocolError`."""
    try:
        return from_plain(cls, answer)
    except ValueError as error:
        raise ProtocolError(f"the node's answer is invalid: {error}") from error


class ClusterPoller:
    """The pages of `top`.

    Attributes:
        data: The last answer.
        has_rates: Whether all reports in it have rates, which first ones do not.
    """

    def __init__(self, ask: Ask) -> None:
        self._ask = ask
        self._number = 0
        self.data: Any = None
        self.has_rates = False

    async def next_page(self) -> LivePage:
        """Wait for the next snapshot."""
        self.data = None
        while self.data is None:
            self.data = await self._ask(after=self._number)
        snapshot = checked(Snapshot, self.data)
        self._number = snapshot.number
        self.has_rates = all(m.report.period for m in snapshot.members if m.report)
        return cluster_page(snapshot)


class ActorsPoller:
    """The pages of `actors --watch` for a node.

    Attributes:
        data: The last answer.
    """

    def __init__(self, ask: Ask, node: str) -> None:
        self._ask = ask
        self._node = node
        self._time = -inf
        self.data: list[dict[str, Any]] = []

    async def next_page(self) -> LivePage:
        """Wait until the next list is due, and ask for it."""
        await trio.sleep_until(self._time + max(1, len(self.data) / ACTORS_PER_SECOND))
        before, then = {row["name"]: row["handled"] for row in self.data}, self._time
        self.data, self._time = await self._ask(), trio.current_time()
        rates = {
            row["name"]: more / (self._time - then)
            for row in self.data
            if (more := row["handled"] - before.get(row["name"], inf)) >= 0
        }
        return actors_page(self._node, self.data, rates)
