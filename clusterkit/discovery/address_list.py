"""Lists of addresses from a file, a web server or DNS: parse, filter and report them.

An invalid entry is skipped and does not affect the others.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio

from clusterkit.names import (
    Address,
    NodeInfo,
    check_host,
    check_port,
    node_info,
)
from clusterkit.text.quotes import unquoted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterable

    from clusterkit.discovery.allowlist import Allowlist
    from clusterkit.discovery.source import ListedNode

MAX_ENTRIES: Final = 10_000
"""Maximum number of entries that are read from one list; a ring has as many names at
most."""

TURN: Final = 100
"""Number of entries processed before other tasks may run; they take some
milliseconds."""

FIRST_PAUSE: Final = 1.0
"""Seconds between a node's first reads of a list."""

PAUSE_SHARE: Final = 0.25
"""Longest pause between two later reads, as a share of the node's uptime. A node reads
about 30 times until the pause is ten minutes."""

_PORT: Final = re.compile("[0-9]{1,5}")

T = TypeVar("T")


def read_entry(entry: object) -> NodeInfo | Address:
    """Parse one entry.

    Args:
        entry: `name@host:port`, `host:port`, or an object with id, host and port. The
            port may be text, the host may stand in brackets, and quotes and white space
            around a value do not count.

    Raises:
        ConfigError: The entry is none of these.
    """
    if isinstance(entry, str):
        text = unquoted(entry)
        return NodeInfo.parse(text) if "@" in text else Address.parse(text)
    return NodeInfo.from_json(_as_meant(entry) if isinstance(entry, dict) else entry)


def read_found(place: object) -> NodeInfo | Address:
    """Return the checked address that a source has found.

    Args:
        place: A `NodeInfo`, an `Address` or another pair of host and port, or what
            `read_entry` parses.

    Raises:
        ConfigError: It is something else, or has an invalid part.
    """
    if isinstance(place, NodeInfo):
        return node_info(place)
    if isinstance(place, tuple) and len(place) == 2:
        return Address(check_host(place[0]), check_port(place[1]))
    return read_entry(place)


def _as_meant(entry: dict[str, Any]) -> dict[str, Any]:
    """Return an entry whose fields have the form that people and spreadsheets miss."""
    fields = {k: unquoted(v) if isinstance(v, str) else v for k, v in entry.items()}
    host, port = fields.get("host"), fields.get("port")
    if isinstance(host, str) and host.startswith("[") and host.endswith("]"):
        fields["host"] = host[1:-1]
    if (isinstance(port, float) and port.is_integer()) or (
        isinstance(port, str) and _PORT.fullmatch(port)
    ):
        fields["port"] = int(port)
    return fields


async def in_turns(entries: Iterable[T]) -> AsyncIterator[T]:
    """Yield the entries, with a checkpoint every `TURN`; iterate to the end."""
    for number, entry in enumerate(entries):
        if number % TURN == 0:
            await trio.lowlevel.checkpoint()
        yield entry


async def report_allowed(
    addresses: list[Any],
    allowed: Allowlist,
    found: Callable[[Any], None],
    node: ListedNode,
    age: Callable[[Any], float] = lambda _: 0,
) -> None:
    """Report the allowed addresses to the node, the lowest `age` first.

    Those of one age come in random order. In the order of the list, all nodes of a
    cluster would begin with the same host, which may be down.
    """
    node.rng.shuffle(addresses)
    async for address in in_turns(sorted(addresses, key=age)):
        if allowed.admits(address.host):
            found(address)
        else:
            node.count("not_allowed")
            node.say("not_allowed", address=address, remedy="add it to allow=")


async def wait_for_next_read(node: ListedNode, interval: float) -> None:
    """Wait for `interval` seconds, or less if the node has started recently.

    A list may not name the nodes yet that start together with this one. That also holds
    for a node that has found some of them.
    """
    await node.refresh(min(interval, max(FIRST_PAUSE, PAUSE_SHARE * node.uptime())))
