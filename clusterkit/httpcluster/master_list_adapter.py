"""Connects a `discovery.MasterList` with a cluster over HTTP.

The list works as for nodes with links, but its entries have URLs. It only adds places
to look for other nodes. Which of them are members is decided by gossip, which needs the
cookie.
"""

from __future__ import annotations

import logging
from contextlib import nullcontext
from math import inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.httpcluster.node_url import HttpNodeInfo, read_node
from clusterkit.names import Duration, to_seconds
from clusterkit.structured_logging import LogThrottle, log

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Callable, KeysView
    from random import Random

    from clusterkit.httpcluster.members import HttpMembers
    from clusterkit.httpcluster.url_allowlist import UrlAllowlist

logger = logging.getLogger("clusterkit.http")

MAX_LISTED: Final = 1_000
"""URLs from lists that are remembered. When there are more, the one that was listed
longest ago is dropped. Of one round, the first ones are kept."""

LISTED_FOR: Final = 86_400.0
"""Seconds until a URL is forgotten that is no longer on any list."""


class MasterListAdapter:
    """Gives a master list what it needs of the node, a `discovery.source.ListedNode`.

    Args:
        node: Name and URL of the node.
        members: The members of the cluster.
        allowlist: Admits the URLs that a list has named.
        wall_clock: Returns the seconds since 1970.
        refused: Counts errors by reason.
    """

    read = staticmethod(read_node)
    lookup = nullcontext[None]  # the readiness of such a node does not depend on lists

    def __init__(
        self,
        node: HttpNodeInfo,
        members: HttpMembers,
        allowlist: UrlAllowlist,
        rng: Random,
        wall_clock: Callable[[], float],
        refused: Counter[str],
    ) -> None:
        self.rng = rng
        self.wall_clock = wall_clock
        self._node = node
        self._members = members
        self._allowlist = allowlist
        self._refused = refused
        self._throttle = LogThrottle(trio.current_time)
        self._listed: dict[str, float] = {}  # when each URL was last on a list
        self._began = trio.current_time()
        self._read: set[str] = set()  # the URLs of the current round

    def __repr__(self) -> str:
        return f"<MasterListAdapter {len(self._listed)} URLs>"

    @property
    def urls(self) -> KeysView[str]:
        """URLs at which other nodes may be; a view that follows the list."""
        return self._listed.keys()

    def found(self, node: HttpNodeInfo) -> None:
        """Add the URL of a node that a list names, unless it is this node's."""
        if node.url == self._node.url or len(self._read) >= MAX_LISTED:
            return
        self._read.add(node.url)
        now = trio.current_time()
        if self._listed.pop(node.url, None) is None:
            self._allowlist.add_listed(node.url)
        while self._listed:
            oldest = next(iter(self._listed))
            is_due = now - self._listed[oldest] >= LISTED_FOR
            if not is_due and len(self._listed) < MAX_LISTED:
                break
            del self._listed[oldest]
            self._allowlist.drop_listed(oldest)
        self._listed[node.url] = now

    def info(self) -> HttpNodeInfo:
        """Return the name and the URL of this node."""
        return self._node

    def ring(self) -> str:
        """Return this node's name; "" once it shuts down and should not be listed."""
        return self._node.id if self._members.state(self._node.id) == "alive" else ""

    def members(self) -> list[HttpNodeInfo]:
        """Return the members that are alive and have published their URL."""
        rows = self._members.all()
        return [HttpNodeInfo(m.id, m.url) for m in rows if m.url and m.state == "alive"]

    def count(self, reason: str) -> None:
        """Count an error."""
        self._refused[reason] += 1

    def say(self, event: str, **fields: Any) -> None:
        """Log a warning, at most once a minute for each event."""
        due = self._throttle.due(event)
        if due is not None:
            log(logger, logging.WARNING, event, **fields, **due)

    def left(self) -> float:
        """Return infinity: the list has its own time limit during a shutdown."""
        return inf

    def uptime(self) -> float:
        """Return the seconds since this node started."""
        return trio.current_time() - self._began

    async def refresh(self, seconds: Duration) -> None:
        """Wait for the given time, varied at random by up to a tenth."""
        self._read.clear()
        await trio.sleep(to_seconds(seconds) * self.rng.uniform(0.9, 1.1))
