"""A simulated network: hosts, and faults such as partitions, losses and cuts.

This module decides which hosts reach each other, and applies faults. `host.py` has the
hosts, `stream.py` the ends of connections, `route.py` the delays and `pipe.py` the
bytes on their way.

Invariants: a fault has the same effect on a stream as it would have with TCP. All
randomness comes from the given generator and nothing depends on the order of a set, so
that the same seed gives the same run.
"""

from __future__ import annotations

from math import inf
from random import Random
from typing import TYPE_CHECKING, Final

from clusterkit.frozen import frozen
from clusterkit.names import Duration, to_seconds
from clusterkit.testing.host import MemoryTransport
from clusterkit.testing.pipe import Courier, Pipe
from clusterkit.testing.route import Route
from clusterkit.testing.trio_check import require_known_trio

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from clusterkit.testing.stream import MemoryStream

BUFFER: Final = 64 * 1024
"""Bytes that each direction of a stream can hold before writes accept no more."""


@frozen(kw_only=True)
class NetworkStatistics:
    """The traffic of a `MemoryNetwork` so far."""

    segments: int
    """Number of writes and datagrams."""

    bytes: int
    """Bytes in these."""

    checksum: int
    """A CRC over all bytes, in order, and over the connections that carried them."""

    streams: int
    """Open ends of connections; each connection has two."""


class MemoryNetwork:
    """Connects simulated hosts, with delays, losses and faults.

    Each host is a machine of its own, with all ports, and reaches other hosts by their
    names. `move` gives a host another address, and `alias` a further name. Use a
    network in one `trio.run` only.

        network = MemoryNetwork(random.Random(7))
        listener = await network.host("a").listen(Address("a", 7022))
        stream = await network.host("b").connect(Address("a", 7022))

    Args:
        rng: Source of all randomness.
        trace: Called with a line of text for each connection and fault.
        short: Probability that a write accepts, or a read returns, only a part of what
            it could. Real sockets do that, too.
        buffer: Bytes that each direction of a stream can hold.

    Attributes:
        on_fault: Called with the same text as `trace`, but only for faults between
            hosts and their end.

    Guarantees:
        The bytes of a stream stay in order, whatever the delays. The same calls at the
        same times, with the same seed, give the same run.
    """

    def __init__(
        self,
        rng: Random | None = None,
        *,
        trace: Callable[[str], None] | None = None,
        short: float = 0.0,
        buffer: int = BUFFER,
    ) -> None:
        require_known_trio()
        self.rng = rng or Random(0)  # noqa: S311 - a simulation, no secret
        self.trace = trace or _discard
        self.on_fault: Callable[[str], None] = _discard
        self.buffer = buffer
        self.courier = Courier(short=short)
        self._pipes = 0
        self._hosts: dict[str, MemoryTransport] = {}
        self._dark: set[str] = set()
        self._walls: set[tuple[str, str]] = set()
        self._groups: tuple[frozenset[str], ...] = ()
        self._routes: dict[str, dict[str, Route]] = {}
        self._conditions = {"delay": 0.0, "spread": 0.0, "loss": 0.0}
        self._addresses: dict[str, str] = {}  # of the hosts that have moved
        self._owners: dict[str, str | None] = {}  # of these addresses
        self._aliases: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"<MemoryNetwork of {len(self._hosts)} hosts, {self.statistics()}>"

    @property
    def groups(self) -> tuple[frozenset[str], ...]:
        """The groups of the current `partition`; none without one."""
        return self._groups

    def statistics(self) -> NetworkStatistics:
        """Return the traffic so far."""
        courier = self.courier
        return NetworkStatistics(
            segments=courier.segments,
            bytes=courier.bytes,
            checksum=courier.checksum,
            streams=sum(len(host.streams) for host in self._hosts.values()),
        )

    def host(self, name: str) -> MemoryTransport:
        """Return the transport of a host; create or restart the host if needed.

        After a `crash` this returns a new transport, and the old one stays unusable.

        Args:
            name: The host's name.
        """
        transport = self._hosts.get(name)
        if transport is None or not transport.alive:
            transport = self._hosts[name] = MemoryTransport(self, name)
            if name in self._dark:
                self._dark.discard(name)
                self._reroute(name)
        return transport

    def move(self, name: str, address: str) -> None:
        """Give a host another address, as a new lease or another machine would.

        From now on other hosts reach it only there. Its former address does not answer,
        until another host moves there. All other methods still take the host's name.
        Open streams continue, so move a host while its node is down.

        Args:
            name: The host's name.
            address: The new address. A host that has it now loses it.
        """
        before = self.address(name)
        if self._owners.get(before, name) == name:
            self._owners[before] = None
        self._owners[address], self._addresses[name] = name, address
        self._fault(f"move {name} to {address}")

    def alias(self, name: str, alias: str) -> None:
        """Give a host a further name, as in DNS; it stays valid if the host moves.

        Args:
            name: The host's name.
            alias: The further name.
        """
        self._aliases[alias] = name

    def address(self, name: str) -> str:
        """Return the address of a host: its name, or where it was moved to.

        Args:
            name: The host's name.
        """
        return self._addresses.get(name, name)

    def owner(self, address: str) -> str | None:
        """Return the name of the host at an address, None if that host has moved away.

        Args:
            address: An address or an alias. An unknown one counts as a host's name.
        """
        alias = self._aliases.get(address)
        return self._owners.get(address, address) if alias is None else alias

    def delay(
        self, a: str, b: str, seconds: Duration, *, spread: Duration = 0.0
    ) -> None:
        """Set the delay between two hosts, in each direction.

        Args:
            a: One host.
            b: The other host.
            seconds: Least delay of a segment, 0 or more.
            spread: Most seconds that are added at random. Segments stay in order.
        """
        seconds, spread = _delays(seconds, spread)
        for route in self._both_ways(a, b):
            route.set_conditions(delay=seconds, spread=spread, loss=route.loss)

    def loss(self, a: str, b: str, p: float) -> None:
        """Set the probability that a segment between two hosts is lost.

        Each write is one segment. A lost segment is sent again after 200 ms, then after
        400 ms and so on, doubling, and later segments wait for it. A lost attempt to
        connect is repeated after 1 s, doubling.

        Args:
            a: One host.
            b: The other host.
            p: The probability for each attempt, from 0 to below 1.
        """
        _check_probability(p)
        for route in self._both_ways(a, b):
            route.set_conditions(delay=route.delay, spread=route.spread, loss=p)

    def everywhere(
        self, *, delay: Duration = 0.0, spread: Duration = 0.0, loss: float = 0.0
    ) -> None:
        """Set delay and loss between all hosts, including those added later.

        This replaces earlier settings for single pairs.

        Args:
            delay: Least delay of a segment in seconds, one way.
            spread: Most seconds that are added at random.
            loss: Probability that a segment is lost; see the method `loss`.
        """
        delay, spread = _delays(delay, spread)
        _check_probability(loss)
        self._conditions = {"delay": delay, "spread": spread, "loss": loss}
        for _, _, route in self._all_routes():
            route.set_conditions(**self._conditions)

    def partition(self, *groups: Iterable[str]) -> None:
        """Split the network: hosts reach each other only within a group.

        Hosts in no group form one more group, so `partition({"a"})` isolates `a`. A
        host in two groups reaches both. A new partition replaces the old one.

        As with TCP, no end gets an error. Streams between groups become silent, writes
        fill their buffers, and attempts to connect hang for up to 127 s. After `heal` a
        stream continues at its next retransmission, which comes later the longer the
        partition has lasted. Streams never time out; Linux would break them after about
        15 minutes.

        Args:
            groups: Names of hosts.
        """
        self._groups = tuple(frozenset(group) for group in groups)
        named = " | ".join(",".join(sorted(group)) for group in self._groups)
        self._fault(f"partition {named}")
        self._reroute()

    def heal(self) -> None:
        """End the partition; delays, losses and walls remain."""
        self._groups = ()
        self._fault("heal")
        self._reroute()

    def wall(self, a: str, b: str, *, up: bool = True) -> None:
        """Block connections from `a` to `b`, as a firewall does.

        Open streams continue, and `b` can still connect to `a`.

        Args:
            a: The host that cannot connect.
            b: The host that it cannot connect to.
            up: Whether to add or to remove the wall.
        """
        (self._walls.add if up else self._walls.discard)((a, b))
        self._fault(f"wall {a} -> {b} {'up' if up else 'down'}")

    def cut(self, a: str, b: str, *, half_open: bool = False) -> None:
        """Break all streams between two hosts; they can open new ones.

        Both ends get a reset. Bytes on their way are lost from a random byte on.

        Args:
            a: One host.
            b: The other host.
            half_open: Send no resets. The streams then are silent for ever, and bytes
                written to them are lost.
        """
        self._fault(f"cut {a} {b}{' half-open' if half_open else ''}")
        for stream in self._streams_between(a, b):
            if half_open:
                stream.sever()
            else:
                stream.reset("cut")

    def abort(self, a: str, b: str) -> None:
        """Break all streams between two hosts; only `a` gets a reset.

        At `b` the streams are silent for ever.
        """
        self._fault(f"abort {a} {b}")
        for stream in self._streams_between(a, b):
            stream.sever()
            if stream.transport.name == a:
                stream.reset("cut")

    def crash(self, name: str, *, silent: bool = False) -> None:
        """Crash a host: close its streams and free its ports.

        The host's transport is unusable from now on. Its methods raise, so that tasks
        of the crashed node that still run cannot send anything.

        Args:
            name: The host's name; unknown hosts are ignored.
            silent: Whether the whole machine fails, and not only the process. Then its
                peers get no resets, and attempts to connect hang instead of being
                refused. After a restart by `host(name)`, old streams of its peers are
                reset when they send.
        """
        transport = self._hosts.get(name)
        if transport is None or not transport.alive:
            return
        self.trace(f"crash {name}{' silent' if silent else ''}")
        if silent:
            self._dark.add(name)
            self._reroute(name)
            for route in self._routes.get(name, {}).values():
                for pipe in route.pipes:
                    pipe.lose()
        transport.die(silent=silent)

    def route(self, a: str, b: str) -> Route:
        """Return the route from `a` to `b`, which has its delay and loss."""
        routes = self._routes.setdefault(a, {})
        route = routes.get(b)
        if route is None:
            route = routes[b] = Route(self.rng, **self._conditions)
            if not self._reaches(a, b):
                route.block()
        return route

    def find(self, name: str) -> MemoryTransport | None:
        """Return a host's latest transport, None if the host never existed.

        Args:
            name: The host's name.
        """
        return self._hosts.get(name)

    def hosts(self) -> list[MemoryTransport]:
        """Return the hosts that have not crashed, in the order of their creation."""
        return [host for host in self._hosts.values() if host.alive]

    def walled(self, a: str, b: str) -> bool:
        """Return whether a wall keeps `a` from connecting to `b`."""
        return (a, b) in self._walls

    def pipe(self, a: str, b: str) -> Pipe:
        """Create a pipe from `a` to `b`."""
        self._pipes += 1
        return Pipe(self.route(a, b), self.courier, self._pipes, self.buffer)

    def _fault(self, text: str) -> None:
        self.trace(text)
        self.on_fault(text)

    def _reaches(self, a: str, b: str) -> bool:
        return not (a in self._dark or b in self._dark or are_apart(a, b, self._groups))

    def _reroute(self, name: str | None = None) -> None:
        for a, b, route in list(self._all_routes(name)):
            if self._reaches(a, b):
                route.unblock()
            else:
                route.block()

    def _all_routes(self, name: str | None = None) -> Iterator[tuple[str, str, Route]]:
        """Yield each route, or each from or to the host `name`."""
        for a, routes in self._routes.items():
            for b in routes if name in {None, a} else {name} & routes.keys():
                yield a, b, routes[b]

    def _both_ways(self, a: str, b: str) -> tuple[Route, Route]:
        return self.route(a, b), self.route(b, a)

    def _streams_between(self, a: str, b: str) -> list[MemoryStream]:
        return [
            pipe.sender for route in self._both_ways(a, b) for pipe in list(route.pipes)
        ]


def are_apart(a: str, b: str, groups: Iterable[frozenset[str]]) -> bool:
    """Return whether the groups of a partition separate two hosts."""
    theirs = [group for group in groups if a in group or b in group]
    return bool(theirs) and not any(a in group and b in group for group in theirs)


def _discard(_: str) -> None:
    """Trace nothing."""


def _delays(*delays: Duration) -> tuple[float, ...]:
    seconds = tuple(map(to_seconds, delays))
    if not all(0 <= value < inf for value in seconds):
        raise ValueError(
            f"a delay must be a number of seconds, 0 or more, not {delays}"
        )
    return seconds


def _check_probability(p: float) -> None:
    if not 0 <= p < 1:
        raise ValueError(f"a probability of loss must be from 0 to below 1, not {p}")
