"""Lists of addresses from a file, a web server or DNS: filter and report them.

An invalid entry is skipped and does not affect the others.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio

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

T = TypeVar("T")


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
