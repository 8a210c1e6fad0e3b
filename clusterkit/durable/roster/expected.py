"""`ExpectedHosts`: the hosts that a new host has to meet before it starts any entity.

A host that has met only some of the others takes itself for the owner of too many keys, and
would start entities that run elsewhere. Hosts enlist under a lock, so of any two hosts the
later one finds the row of the earlier one. It is therefore enough that each host waits for the
earlier ones. `HostDiscovery.expects_host` says what waits, and how seeds change that.

A host also stops expecting another if it meets an earlier working host whose ring lacks
that other host. An earlier host behind a firewall is expected for up to 7 s, which exceeds
the default `call_timeout`. If the only host of a kind crashes, and is replaced in
another container under another name and address, the new host cannot tell that the old one
is dead. Its entities then start `LONG_SILENCE` later.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from clusterkit.cluster.ring.gossip_ring import GossipRing
    from clusterkit.durable.roster.others import OtherHosts
    from clusterkit.entities.host import EntityHost
    from clusterkit.store.state.host_rows import HostRow

MAX_EXPECTED: Final = 10.0
"""The most seconds for which a new host expects others, apart from outages of the store. The
polls of a slow store would otherwise hold callers beyond `durable_timeout`."""

TICK: Final = 0.1
"""Those seconds are counted in sleeps of this length, so that a stall uses up only one."""


class ExpectedHosts:
    """Tracks which earlier hosts may be running entities, unknown to this host.

    Args:
        identity: Returns this host's own row.

    Attributes:
        keys: The keys of their rows.
    """

    def __init__(
        self,
        host: EntityHost,
        gossip: GossipRing,
        others: OtherHosts,
        identity: Callable[[], HostRow],
    ) -> None:
        self.keys: set[str] = set()
        self._host, self._gossip, self._others = host, gossip, others
        self._identity = identity
        self._earlier: Mapping[str, HostRow] | None = None

    def __repr__(self) -> str:
        return f"<ExpectedHosts {sorted(self.keys)}>"

    def begin(self, earlier: Mapping[str, HostRow]) -> None:
        """Expect the hosts of these rows. Only the first call counts."""
        if self._earlier is None:
            self._earlier, self.keys = earlier, {*earlier}

    def update(self, reachable: Collection[str]) -> None:
        """Keep only the hosts that are still worth the wait.

        Args:
            reachable: The row keys of the hosts that may be alive, and can perhaps be met.
        """
        if self._host.directory.seen:
            self.begin({})  # it has found its cluster without the store
        self.keys = {*filter(self._may_serve, self.keys.intersection(reachable))}
        # While an outage keeps this host from enlisting, any host may be there.
        self._host.discovery.has_unmet_host = self._earlier is None or bool(self.keys)

    async def give_up_in_time(self) -> None:
        """Stop expecting any host after `MAX_EXPECTED` seconds."""
        left, database = MAX_EXPECTED, self._host.store.database()
        while self._host.discovery.has_unmet_host and left > 0:
            await trio.sleep(TICK)
            left -= 0 if database.is_down else TICK
        self.begin({})
        self.update(())

    def _may_serve(self, key: str) -> bool:
        directory, row = self._host.directory, self._others.by_key[key].row
        if row.name in directory.seen:
            return False
        if self._gossip.is_member(row.name) and not directory.is_gone(row.name):
            return True
        shared = self._identity().shared_kinds(row)
        return bool(shared - self._kinds_of_met_workers())

    def _kinds_of_met_workers(self) -> set[str]:
        """Return the kinds for which this host sees a host that was working before it came.

        Such a host has met the others, so a listed host that its ring lacks is dead or a stray.
        Its row must have answered, since a member may merely have the name of a dead host.
        For any other kind, a host shows that it has met the others by no longer asking.
        """
        seen, others = self._host.directory.seen, self._others.by_key
        kinds: set[str] = set()
        for key, row in (self._earlier or {}).items():
            if row.name in seen and key in others and others[key].has_answered:
                kinds.update(row.works)
                if row.has_enlisted and not others[key].row.asks:
                    kinds.update(row.other_kinds)
        return kinds
