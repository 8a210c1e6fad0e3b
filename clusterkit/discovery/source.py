"""The interface between a discovery source and its node.

A source only reports where nodes may be. Whether and when the node dials an address is
decided in `cluster.joining.auto_join`.
"""

from __future__ import annotations

from contextlib import nullcontext
from math import inf
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

import trio

from clusterkit.discovery.entries import read_entry
from clusterkit.frozen import frozen
from clusterkit.names import Duration, to_seconds

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from contextlib import AbstractContextManager
    from random import Random

    from clusterkit.names import Address, NodeInfo
    from clusterkit.net.udp import DatagramTransport


@frozen(kw_only=True)
class Surroundings:
    """The node that a source runs for: what the source may read, and how it reports."""

    info: Callable[[], NodeInfo]
    """Returns the node's name and the address that it advertises."""

    incarnation: Callable[[], int]
    """Returns the node's incarnation, a number that grows with each restart."""

    ring: Callable[[], str]
    """Returns the ring that the node can be found for. "" while it must not be found:
    it is in no ring, was removed from its ring, or is about to shut down."""

    knows: Callable[[NodeInfo], bool]
    """Returns whether a node is a member of its ring, at that address."""

    members: Callable[[], tuple[NodeInfo, ...]]
    """Returns the members of its ring that are not known to be dead, itself
    included."""

    secrets: Callable[[], tuple[bytes, ...]]
    """Returns its stretched cookies; the first one signs."""

    datagrams: DatagramTransport
    """Opens UDP sockets."""

    rng: Random
    """Random numbers for jitter and nonces."""

    wall_clock: Callable[[], float]
    """Returns the seconds since 1970."""

    run_blocking: Callable[..., Awaitable[Any]]
    """Runs a function that reads files in a thread, so that the event loop is not
    blocked."""

    count: Callable[[str], None]
    """Counts a failure by its reason; see `node.discovery.refused`."""

    say: Callable[..., None]
    """Logs a warning, `say(event, **fields)`, at most once a minute for each event."""

    read: Callable[[object], Any] = read_entry
    """Parses an entry of a list; raises `ConfigError` if the entry is not valid."""

    left: Callable[[], float] = lambda: inf
    """Returns how many seconds the node's shutdown leaves to its sources; infinity
    while the node does not shut down."""

    uptime: Callable[[], float] = lambda: inf
    """Returns the seconds since the node began to look for others."""

    lookup: Callable[[], AbstractContextManager[None]] = nullcontext
    """Put `with node.lookup():` around a query and the reports of its addresses. A node
    that has reached no other is not ready before the first such block has ended. If the
    source uses no such block, the node waits a second for the source."""

    async def refresh(self, seconds: Duration) -> None:
        """Wait for an interval, varied by a tenth to keep nodes out of step.

        Args:
            seconds: The length of the interval.

        Cancellation:
            Ends the wait.
        """
        await trio.sleep(to_seconds(seconds) * self.rng.uniform(0.9, 1.1))


class Place(Protocol):
    """The address of a node, as a list stores it."""

    @property
    def id(self) -> str:
        """The node's name."""

    def to_json(self) -> dict[str, Any]:
        """Return the entry for the list."""


class ListedNode(Protocol):
    """The node that keeps a list: the part of `Surroundings` that the list needs."""

    @property
    def info(self) -> Callable[[], Place]:
        """Returns the node's own address."""

    @property
    def ring(self) -> Callable[[], str]:
        """Returns "" while the node must not be found."""

    @property
    def members(self) -> Callable[[], Sequence[Place]]:
        """Returns the members that are not known to be dead."""

    @property
    def rng(self) -> Random:
        """Random numbers for jitter."""

    @property
    def wall_clock(self) -> Callable[[], float]:
        """Returns the seconds since 1970."""

    @property
    def count(self) -> Callable[[str], None]:
        """Counts a failure by its reason."""

    @property
    def say(self) -> Callable[..., None]:
        """Logs a warning, at most once a minute for each event."""

    @property
    def read(self) -> Callable[[object], Any]:
        """Parses an entry into an object that has a `host`."""

    @property
    def left(self) -> Callable[[], float]:
        """Returns how many seconds the node's shutdown leaves for a last upload."""

    @property
    def uptime(self) -> Callable[[], float]:
        """Returns the seconds since the node began to look for others."""

    @property
    def lookup(self) -> Callable[[], AbstractContextManager[None]]:
        """Returns a block for one query, and the reports of its addresses."""

    async def refresh(self, seconds: Duration) -> None:
        """Wait for an interval, varied by a tenth."""


class Found(Protocol):
    """The function that a source calls for each address, as often as it likes."""

    def __call__(
        self, address: NodeInfo | Address | str, *, heard: bool = False
    ) -> None:
        """Report an address.

        Args:
            address: The node's address, also as text: `name@host:port`, or `host:port`
                if the source does not know the name.
            heard: Whether the node itself has just sent the address, and proved the
                cookie.

        Raises:
            ConfigError: It is not an address.
        """
        ...


@runtime_checkable
class Source(Protocol):
    """A source of addresses where nodes may be."""

    async def run(self, found: Found, node: Surroundings) -> None:
        """Report addresses until the node shuts down.

        It runs on trio, also in a node for asyncio. Put `with node.lookup():` around a
        query, so that readiness waits for it. Do not raise for temporary failures: count
        them, log them, and try again.

        Args:
            found: Call it for each address, as in `found("name@host:port")`.
            node: The node that the source runs for.

        Cancellation:
            The node shuts down. A last message may be sent in a shielded scope, within
            `node.left()` seconds: the node waits for it.
        """
        ...


def name_of(source: Source) -> str:
    """Return the name of a source: its `name`, or that of its class."""
    return str(getattr(source, "name", type(source).__name__))
