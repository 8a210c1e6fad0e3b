"""Discovery by DNS: a node at every address of a host name.

A headless Service of Kubernetes is such a name.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.discovery.address_list import (
    MAX_ENTRIES,
    report_allowed,
    wait_for_next_read,
)
from clusterkit.discovery.allowlist import Allowlist
from clusterkit.names import Address, Duration, check_host, check_port, check_seconds
from clusterkit.net.host_lookup import LookupFailed, host_lookups

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.discovery.source import Found, Surroundings
    from clusterkit.names import NodeInfo


class Dns:
    """Find the nodes at all addresses (A and AAAA) of a host name.

    The name is resolved by the system, so `/etc/hosts` counts, too. DNS does not know
    the names of nodes: each node tells its own when it is dialled, protected by the
    cookie.

    Args:
        host: The host name.
        port: The port of all these nodes.
        interval: Seconds between two queries, varied at random by a tenth. The pauses are
            shorter while the node has only just started.
        allow: Networks that may be dialled; if empty, all.

    Raises:
        ConfigError: An argument is not allowed.
    """

    name: Final = "dns"

    def __init__(
        self,
        host: str,
        port: int = 7022,
        *,
        interval: Duration = 10.0,
        allow: Iterable[str] = (),
    ) -> None:
        self._host = check_host(host)
        self._port = check_port(port)
        self._interval = check_seconds(interval, "interval")
        self._allowed = Allowlist(allow)

    def __repr__(self) -> str:
        return f"<Dns {Address(self._host, self._port)}>"

    async def run(self, found: Found, node: Surroundings) -> None:
        """Query DNS at intervals; see `Source.run`."""
        while True:
            with node.lookup():
                try:
                    addresses = await self._resolve()
                except LookupFailed as error:
                    node.count("unresolved")
                    node.say("unresolved", host=self._host, error=error)
                else:
                    await report_allowed(addresses, self._allowed, found, node)
            await wait_for_next_read(node, self._interval)

    async def _resolve(self) -> list[NodeInfo | Address]:
        hosts = await host_lookups().addresses(self._host, anew=True)
        found: list[NodeInfo | Address] = [Address(host, self._port) for host in hosts]
        return found[:MAX_ENTRIES]
