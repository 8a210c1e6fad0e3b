"""Discovery by DNS SRV records, which name hosts and ports.

The system's resolver cannot look them up, so dnspython does. It queries over trio's
sockets, so that a query can be cancelled.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.discovery.address_list import (
    MAX_ENTRIES,
    in_turns,
    report_allowed,
    wait_for_next_read,
)
from clusterkit.discovery.allowlist import Allowlist
from clusterkit.errors import ConfigError, not_installed
from clusterkit.names import Address, check_host, check_port
from clusterkit.net.host_lookup import SLOW, LookupFailed, UnknownHost, host_lookups
from clusterkit.stalls import fail_after_awake

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.discovery.source import Found, Surroundings

RESOLVE_WITHIN: Final = 10.0
"""Seconds that a query may take, together with the look-ups of its targets."""

MIN_TTL: Final = 5.0
"""Shortest time in seconds between two queries, even if the answer's TTL is shorter."""

MAX_TTL: Final = 300.0
"""Longest time in seconds between two queries, even if the answer's TTL is longer."""

_FAILED_PAUSE: Final = 5.0  # seconds until a failed query is repeated
_AT_ONCE: Final = 4  # targets that are looked up


class DnsSrv:
    """Find the nodes that the SRV records of a name point at.

    The records are queried again when their TTL is over, but at least 5 and at most 300
    seconds later. A node that has just started asks more often. Priorities and weights
    are ignored. Needs dnspython.

    Args:
        name: The name of the records, like `_cluster._tcp.example.org`. If the system's
            name servers know no such name, the search list of `resolv.conf` is tried.
        server: The IP address of the name server, as `host` or `host:port`; None for
            the system's name servers. A target is dialled by name if the system
            resolves it, and else at the addresses that this server gives. With
            `Tls(hostnames=True)`, the certificate must then name the address.
        allow: Networks and host names that may be dialled; if empty, all. Networks match
            only the addresses that `server` gives, not those that the system's name servers
            give.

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
            deadline = trio.current_time() + RESOLVE_WITHIN
            with node.lookup():
                try:
                    with fail_after_awake(RESOLVE_WITHIN):
                        answer = await self._ask()
                except failures as error:
                    node.count("unresolved")
                    node.say("unresolved", host=self._record, error=_reason(error))
                    pause = _FAILED_PAUSE
                else:
                    await self._report(answer, deadline, found, node)
                    pause = min(max(float(answer.rrset.ttl), MIN_TTL), MAX_TTL)
            await wait_for_next_read(node, pause)

    async def _report(
        self, answer: Any, deadline: float, found: Found, node: Surroundings
    ) -> None:
        """Report each target once it is looked up; after the deadline, by its name."""
        targets, turns = _addresses(answer, node), trio.Semaphore(_AT_ONCE)
        if self._server is None:
            await report_allowed(targets, self._allowed, found, node)
            return

        async def report(target: Address) -> None:
            hosts = []
            with trio.move_on_at(deadline):
                async with turns:
                    hosts = await self._hosts(target.host, answer)
            for host in hosts:
                found(Address(host, target.port))
            if not hosts:
                await report_allowed([target], self._allowed, found, node)

        node.rng.shuffle(targets)
        async with trio.open_nursery() as nursery:
            async for target in in_turns(targets):
                nursery.start_soon(report, target)

    async def _hosts(self, name: str, answer: Any) -> list[str]:
        """Return the allowed hosts to dial for a target. TLS may need its name."""
        is_allowed = self._allowed.admits(name)
        hosts = [name] if is_allowed else []
        if is_allowed and not host_lookups().are_threads_short():
            try:
                await host_lookups().addresses(name, within=SLOW)
            except UnknownHost:
                hosts = []
            except LookupFailed:
                pass  # the system may yet resolve it
            else:
                return hosts
        allowed = Allowlist(()) if is_allowed else self._allowed
        return [*hosts, *filter(allowed.admits, await self._listed(name, answer))]

    async def _listed(self, name: str, answer: Any) -> list[str]:
        """Return the server's addresses of a target: from its answer, or by a query."""
        import dns.exception  # noqa: PLC0415 - an extra

        kinds, added = ("A", "AAAA"), partial(answer.response.get_rrset, "ADDITIONAL")
        records = [each for kind in kinds for each in added(name, "IN", kind) or ()]
        for kind in kinds:
            with suppress(dns.exception.DNSException, OSError):
                records = records or list(await self._ask(name, kind))
        return [record.to_text() for record in records]

    async def _ask(self, name: str = "", kind: str = "SRV") -> Any:
        module = _resolver_module()
        resolver = module.Resolver(configure=self._server is None)
        if self._server is not None:
            resolver.nameservers = [self._server.host]
            resolver.port = self._server.port
        resolver.ndots = 0  # the name itself comes before the search list
        return await resolver.resolve(
            name or self._record, kind, lifetime=RESOLVE_WITHIN, search=not self._server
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


def _addresses(answer: Any, node: Surroundings) -> list[Address]:
    found: list[Address] = []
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
