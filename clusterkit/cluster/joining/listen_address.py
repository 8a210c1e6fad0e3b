"""Default addresses to listen on and to advertise, with and without discovery.

Without discovery a node listens on 127.0.0.1. With discovery other nodes have to reach
it, so it listens on all addresses and advertises the address of the interface which leads to
them. The option `host` overrides both.

Hosts also find each other in their store. So a node that has a store, and is told to listen on
all addresses, advertises the address of the default route's interface.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from clusterkit.discovery.beacons import Beacons
from clusterkit.discovery.source import Source
from clusterkit.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.net.udp import DatagramTransport

LOOPBACK: Final = "127.0.0.1"
EVERYWHERE: Final = "0.0.0.0"  # noqa: S104 - asked for by `discover`

_ELSEWHERE: Final = "192.0.2.1"
"""An address reserved for documentation (RFC 5737), to look up the default route."""


def checked_sources(discover: object) -> tuple[Source, ...]:
    """Return the sources of addresses that the option `discover` stands for.

    Raises:
        ConfigError: It is not a bool, a source, or several sources.
    """
    if isinstance(discover, bool) or discover is None:
        return (Beacons(),) if discover else ()
    if isinstance(discover, Source) and not isinstance(discover, type):
        return (discover,)
    if isinstance(discover, str):  # not its characters
        discover = (discover,)
    sources = tuple(discover) if isinstance(discover, Iterable) else (discover,)
    for source in sources:
        if isinstance(source, type) or not isinstance(source, Source):
            raise ConfigError(
                "discover must be True, or sources from clusterkit.discovery, not "
                f"{source!r:.100}"
            )
    return sources


def chosen_host(host: str | None, sources: Sequence[Source]) -> str:
    """Return the host to listen on; the option `host` if it was given."""
    if host is not None:
        return host
    return EVERYWHERE if sources else LOOPBACK


def placed(sources: Sequence[Source], host: str | None) -> tuple[Source, ...]:
    """Return the sources, with beacons bound to the interface of `host`, if given."""
    if host is None:
        return tuple(sources)
    return tuple(s.at(host) if isinstance(s, Beacons) else s for s in sources)


async def outward(
    sources: Sequence[Source], datagrams: DatagramTransport
) -> tuple[str, tuple[Source, ...]]:
    """Return the address of the interface that leads to the other nodes.

    That is the interface over which beacons are sent, or else the one of the default
    route. An isolated network, such as a single switch, has no route. Then the
    machine's only interface is used.

    Returns:
        The address, and the sources. If there is no route, beacons are bound to that
        interface.

    Raises:
        ConfigError: There is no route, and not exactly one interface.
    """
    destinations = [_ELSEWHERE]
    for source in sources:
        if isinstance(source, Beacons):
            if source.interface is not None:
                return source.interface, tuple(sources)
            destinations.insert(0, source.destination)
    failure: OSError | None = None
    for host in destinations:
        try:
            return await datagrams.leaves_by(host), tuple(sources)
        except OSError as error:
            failure = error
    found = datagrams.addresses()
    if len(found) == 1:
        return found[0], placed(sources, found[0])
    remedy = "127.0.0.1 if all nodes run on this machine"
    if found:
        remedy = f"one of {', '.join(found)}"
    raise ConfigError(
        f"no interface has a route to a network: set host=, {remedy}"
    ) from failure
