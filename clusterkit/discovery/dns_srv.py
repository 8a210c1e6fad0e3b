"""Discovery by DNS SRV records, which name hosts and ports.

The system's resolver cannot look them up, so dnspython does. It queries over trio's
sockets, so that a query can be cancelled.
"""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.discovery.address_list import (
    MAX_ENTRIES,
    report_allowed,
    wait_for_next_read,
)
from clusterkit.discovery.allowlist import Allowlist
from clusterkit.errors import ConfigError, not_installed
from clusterkit.names import Address, check_host, check_port
from clusterkit.stalls import fail_after_awake

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.discovery.source import Found, Surroundings
    from clusterkit.names import NodeInfo

RESOLVE_WITHIN: Final = 10.0
"""Seconds that one DNS query may take."""

MIN_TTL: Final = 5.0
"""Shortest time in seconds between two queries, even if the answer's TTL is shorter."""

MAX_TTL: Final = 300.0
"""Longest time in seconds between two queries, even if the answer's TTL is longer."""

_FAILED_PAUSE: Final = 5.0  # seconds until a failed query is repeated


class DnsSrv:
    """Find the nodes that the SRV records of a name point at.

    The records are queried again when their TTL is over, but at least 5 and at most 300
    seconds later. A node that has just started asks more often. Priorities and weights
    are ignored. Needs dnspython.

    Args:
        name: The name of the records, like `_cluster._tcp.example.org`.
        server: The IP address of the name server, as `host` or `host:port`; None for
            the system's name servers.
        allow: Networks and host names that may be dialled; if empty, all.

    Raises:
        ConfigError: An argument is not allowed, or dnspython is not installed.
    """

    name: Final = "dns_srv"

    def __init__(
        self, name: str, *, server: str | None = None, allow: Iterable[str] = ()
    ) -> None:
        self._record = check_host(name)
        self._server = None if server is None else _checked_server(server)
        self._allowed = Allowlist(allow)
        _resolver_module()

    def __repr__(self) -> str:
        return f"<DnsSrv {self._record}>"

    async def run(self, found: Found, node: Surroundings) -> None:
        """Query DNS at intervals; see `Source.run`."""
        import dns.exception  # noqa: PLC0415 - an extra

        failures = dns.exception.DNSException, OSError, trio.TooSlowError
        while True:
            with node.lookup():
                try:
                    with fail_after_awake(RESOLVE_WITHIN):
                        answer = await self._ask()
                except failures as error:
                    node.count("unresolved")
                    node.say("unresolved", host=self._record, error=_reason(error))
                    pause = _FAILED_PAUSE
                else:
                    await report_allowed(
                        _addresses(answer, node), self._allowed, found, node
                    )
                    pause = min(max(float(answer.rrset.ttl), MIN_TTL), MAX_TTL)
            await wait_for_next_read(node, pause)

    async def _ask(self) -> Any:
        module = _resolver_module()
        resolver = module.Resolver(configure=self._server is None)
        if self._server is not None:
            resolver.nameservers = [self._server.host]
            resolver.port = self._server.port
        return await resolver.resolve(
            self._record, "SRV", lifetime=RESOLVE_WITHIN, search=False
        )


def _checked_server(server: object) -> Address:
    """Return the address of a name server.

    Raises:
        ConfigError: It is not an IP address; to resolve a name would need a name
            server.
    """
    if isinstance(server, str):
        address = Address.parse(server, default_port=53)
        with suppress(ValueError):
            ip_address(address.host)
            return address
    raise ConfigError(
        f"server must be the IP address of a name server, not {server!r:.100}"
    )


def _addresses(answer: Any, node: Surroundings) -> list[NodeInfo | Address]:
    found: list[NodeInfo | Address] = []
    for record in list(answer)[:MAX_ENTRIES]:
        host = record.target.to_text(omit_final_dot=True)
        if host == ".":  # the service is explicitly not available (RFC 2782)
            continue
        try:
            found.append(Address(check_host(host), check_port(record.port)))
        except ConfigError as error:
            node.count("invalid_entry")
            node.say("srv_record", host=host, error=error)
    return found


def _resolver_module() -> Any:
    try:
        import dns.asyncresolver  # noqa: PLC0415 - an extra
    except ImportError as error:
        raise not_installed("DnsSrv", "dnspython") from error
    return dns.asyncresolver


def _reason(error: Exception) -> str:
    """Return the text for a failed query."""
    if isinstance(error, trio.TooSlowError):
        return f"no answer within {RESOLVE_WITHIN:g} s"
    return str(error) or type(error).__name__
