"""The names in the cluster that Tab completes, kept up to date while a prompt is open."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cli.entity.stored_names import PATIENCE, stored_names
from clusterkit.cli.prompt.completion import NOTHING_KNOWN, NameSnapshot
from clusterkit.errors import ClusterError

if TYPE_CHECKING:
    from clusterkit.cli.client import Client
    from clusterkit.cli.prompt.persistent_connection import PersistentConnection

REFRESH: Final = 2.0
"""Seconds between two queries while the prompt is idle."""

AT_ONCE: Final = 8
"""Other nodes that are asked for their actors at a time. In a larger cluster they take
turns, so that an open prompt is no load."""


class KnownNames:
    """Queries the names of members, actors, kinds of entities and handlers.

    Args:
        kept: The connection to the node.

    Attributes:
        snapshot: The names, as of the last query.
    """

    def __init__(self, kept: PersistentConnection) -> None:
        self.snapshot = NOTHING_KNOWN
        self._kept = kept
        self._stale = trio.Event()
        self._elsewhere: dict[str, list[dict[str, Any]]] = {}
        self._kinds: list[dict[str, Any]] = []

    def refresh(self) -> None:
        """Query again soon, because a command may have changed the names."""
        self._stale.set()

    def stored(self, typed: str, **which: Any) -> list[str]:
        """Ask the node for stored kinds, keys or limits; only the prompt's thread may."""

        async def ask() -> list[str]:
            if not self._kept.connected:
                return []
            return await stored_names(self._kept.client, typed, PATIENCE, **which)

        try:
            return trio.from_thread.run(ask)
        except (trio.Cancelled, trio.RunFinishedError):  # the prompt is being closed
            return []

    async def run(self) -> None:
        """Query after each command and every few seconds, until cancelled."""
        while True:
            self._stale = trio.Event()  # set by a command that ends from here on
            try:
                await self._query(self._kept.client)
            except ClusterError:
                self.snapshot = NOTHING_KNOWN  # the prompt shows that it is cut off
            with trio.move_on_after(REFRESH):
                await self._stale.wait()

    async def _query(self, client: Client) -> None:
        timeout = self._kept.to.timeout
        nodes = await client.call("nodes", {}, timeout)
        actors = await client.call("actors", {}, timeout)
        me = self._kept.name
        others = [row["id"] for row in nodes if row["id"] != me]
        # The dict is ordered by the time of the last query, oldest first.
        asked = {name: rows for name, rows in self._elsewhere.items() if name in others}
        self._elsewhere = asked
        self.snapshot = NameSnapshot.of(me, nodes, actors, asked, self._kinds)
        new = [name for name in others if name not in asked]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._ask_kinds, client)
            for name in [*new, *asked][:AT_ONCE]:
                nursery.start_soon(self._ask, client, name)
        self.snapshot = NameSnapshot.of(me, nodes, actors, self._elsewhere, self._kinds)

    async def _ask_kinds(self, client: Client) -> None:
        """Query the kinds of entities."""
        timeout = self._kept.to.timeout
        values = {"handlers": True, "timeout": timeout / 2}
        with suppress(ClusterError):  # they are asked for again
            self._kinds = await client.call("entities", values, timeout)

    async def _ask(self, client: Client, name: str) -> None:
        """Query the actors of another node; it has none to offer if it does not answer."""
        rows: list[dict[str, Any]] = []
        with suppress(ClusterError):  # it is asked again in its turn
            rows = await client.call("actors", {"id": name}, self._kept.to.timeout)
        self._elsewhere.pop(name, None)
        self._elsewhere[name] = rows
