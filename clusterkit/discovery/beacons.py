"""Beacons: signed UDP datagrams by which the nodes of one LAN find each other.

The format is in `wire.beacon`, the check of received beacons in `wire.beacon_verifier`.
A node that has found its ring sends a beacon at regular intervals, checks each one that
it receives, and sometimes answers that of a new node.
"""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv6Address, ip_address
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import ConfigError
from clusterkit.names import Duration, check_port, check_seconds
from clusterkit.net.handshake_throttle import source_of
from clusterkit.net.tcp import is_unspecified
from clusterkit.net.udp import Reach, is_ipv4
from clusterkit.runtime.crash_barrier import leaves
from clusterkit.wire.beacon import NONCE_BYTES, Beacon, BeaconKeys, write_body
from clusterkit.wire.beacon_verifier import BeaconVerifier

if TYPE_CHECKING:
    from clusterkit.discovery.source import Found, Surroundings
    from clusterkit.net.udp import Datagrams

BEACON_PORT: Final = 7022
"""UDP port of beacons; the same number as the TCP port of nodes, so that a firewall
needs one."""

GROUP: Final = "239.255.70.22"
"""Multicast group of beacons, from the range that stays within a site (RFC 2365)."""

LOOPBACK: Final = "127.0.0.1"
"""Address that beacons are sent from if the node listens on this machine only."""

BROADCAST: Final = "255.255.255.255"
"""Broadcast address, for networks that do not forward multicast."""

FIRST: Final = (0.1, 0.3)
"""Seconds after the first beacon at which it is repeated, since one in ten may be
lost."""

ANSWER_WITHIN: Final = 0.1
"""Seconds within which a newly found node is answered with a beacon."""

ANSWER_PAUSE: Final = 0.5
"""Shortest time in seconds between two such answers."""

ANSWERS: Final = 4
"""Average number of members of a ring that answer a new node."""

_REOPEN: Final = 5.0  # seconds until a socket that failed is opened again


class Beacons:
    """Find nodes of the same ring and cookie on the LAN, by UDP.

    A beacon shows the names of the ring and the node, and the node's address, to the whole
    LAN. Beacons are signed with the cookie, so an attacker can test guesses of the cookie
    against them, even if you use TLS. An attacker can also suppress beacons with a flood,
    which does not affect existing connections.

    Args:
        group: The multicast group; None for no multicast.
        broadcast: The broadcast address; None for no broadcast.
        port: The UDP port, the same for all nodes.
        interface: The IPv4 address of the interface to use. None: the interface that
            the node listens at, or else the system's choice.
        interval: Seconds between two beacons, varied by a tenth.
        window: How many seconds the clocks of two nodes may differ. For that many seconds,
            someone who has recorded a beacon can replay it to a node that has not received
            it.
        encrypt: Whether to encrypt beacons, so that others cannot read names and
            addresses; set it on all nodes or on none. Needs cryptography.

    Attributes:
        reach: The port, group, broadcast address and interface in use.

    Raises:
        ConfigError: An argument is not allowed, or the package is not installed.
    """

    name: Final = "beacons"

    def __init__(
        self,
        *,
        group: str | None = GROUP,
        broadcast: str | None = BROADCAST,
        port: int = BEACON_PORT,
        interface: str | None = None,
        interval: Duration = 1.0,
        window: Duration = 30.0,
        encrypt: bool = False,
    ) -> None:
        if group is None and broadcast is None:
            raise ConfigError("beacons need a multicast group or a broadcast address")
        for address in (group, broadcast, interface):
            if address is not None and not is_ipv4(address):
                raise ConfigError(f"beacons are sent by IPv4, not to {address!r:.100}")
        if group is not None and not ip_address(group).is_multicast:
            raise ConfigError(
                f"{group} is not a multicast group; choose one from 224.0.0.0 to "
                "239.255.255.255"
            )
        interval = check_seconds(interval, "interval", finite=True)
        window = check_seconds(window, "window", finite=True)
        BeaconKeys((bytes(32),), encrypted=encrypt)
        self.interface = interface
        self.reach = Reach(
            port=check_port(port), group=group, broadcast=broadcast, interface=interface
        )
        self.interval = interval
        self.window = window
        self._encrypt = encrypt

    def __repr__(self) -> str:
        reach = self.reach
        return f"<Beacons {reach.group} {reach.broadcast} port={reach.port}>"

    @property
    def destination(self) -> str:
        """The address that beacons go to; its route gives the node's own address."""
        return self.reach.group or self.reach.broadcast or BROADCAST

    def at(self, host: str) -> Beacons:
        """Return the same beacons for a node that listens at `host` only.

        On a loopback address they stay on this machine; on another IPv4 address they
        use its interface.
        """
        host = LOOPBACK if host == "localhost" or _is_ipv6_loopback(host) else host
        if self.interface is not None or not is_ipv4(host) or is_unspecified(host):
            return self
        reach = replace(self.reach, interface=host)
        if ip_address(host).is_loopback and reach.broadcast == BROADCAST:
            reach = replace(reach, broadcast="127.255.255.255")
        local = Beacons.__new__(Beacons)
        vars(local).update(vars(self), interface=host, reach=reach)
        return local

    async def run(self, found: Found, node: Surroundings) -> None:
        """Send beacons and receive those of others; see `Source.run`."""
        exchange = _BeaconExchange(self, found, node)
        while True:
            try:
                socket = await node.datagrams.open(self.reach)
                try:
                    await exchange.run(socket)
                finally:
                    socket.close()
            except* OSError as group:
                node.count("no_socket")
                remedy = f"is UDP port {self.reach.port} free, and an interface up?"
                node.say("beacons_failed", error=leaves(group)[0], remedy=remedy)
            await node.refresh(_REOPEN)

    def keys(self, secrets: tuple[bytes, ...]) -> BeaconKeys:
        """Return the keys that sign, and perhaps encrypt, beacons.

        Args:
            secrets: The stretched cookies; the first one signs.
        """
        return BeaconKeys(secrets, encrypted=self._encrypt)


class _BeaconExchange:
    """Sends and receives the beacons of one node."""

    _socket: Datagrams

    def __init__(self, beacons: Beacons, found: Found, node: Surroundings) -> None:
        self._beacons = beacons
        self._found = found
        self._node = node
        self._verifier = BeaconVerifier(beacons.window, trio.current_time())
        self._sequence = 0
        self._secrets: tuple[bytes, ...] = ()
        self._keys = beacons.keys(())
        self._next = trio.current_time()
        self._answered = -ANSWER_PAUSE
        self._sooner = trio.Event()

    async def run(self, socket: Datagrams) -> None:
        """Send and receive on a socket until it fails."""
        self._socket = socket
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._send_regularly)
            await self._listen()

    async def _send_regularly(self) -> None:
        began = trio.current_time()
        due = [began, *(began + seconds for seconds in FIRST)]
        while True:
            self._next = due.pop(0) if due else self._after()
            await self._pause()
            if self._node.ring():
                await self._send()

    def _after(self) -> float:
        return trio.current_time() + self._beacons.interval * self._node.rng.uniform(
            0.9, 1.1
        )

    async def _pause(self) -> None:
        """Wait until the next beacon is due; an answer can make it due sooner."""
        while (left := self._next - trio.current_time()) > 0:
            self._sooner = trio.Event()
            with trio.move_on_after(left):
                await self._sooner.wait()

    async def _send(self) -> None:
        self._sequence += 1
        body = write_body(self._me())
        datagram = self._current_keys().seal(
            body, self._node.rng.randbytes(NONCE_BYTES)
        )
        for to in self._beacons.reach.destinations:
            try:
                await self._socket.send(datagram, to)
            except OSError as error:  # multicast may fail where broadcast works
                self._node.count("not_sent")
                self._node.say("beacon_not_sent", to=to, error=error)

    async def _listen(self) -> None:
        while True:
            datagram, host = await self._socket.receive()
            if not self._node.ring():
                continue
            verdict = self._verifier.verify(
                datagram,
                source_of(host),
                self._current_keys,
                self._me,
                trio.current_time(),
            )
            if isinstance(verdict, Beacon):
                self._accept(verdict, host)
            else:
                self._refuse(verdict, host)

    def _accept(self, beacon: Beacon, host: str) -> None:
        node = beacon.node
        if host != node.host and is_ipv4(node.host) and is_ipv4(host):
            self._node.count("other_source")
            self._node.say(
                "beacon_from_elsewhere",
                peer=node,
                host=host,
                remedy="if it cannot be reached, set advertise= on that node",
            )
        if self._node.knows(node):
            return
        self._found(node, heard=True)
        now = trio.current_time()
        # A new node needs one answer, so only a few members of a large ring send one.
        if now - self._answered < ANSWER_PAUSE:
            return
        if self._node.rng.random() * len(self._node.members()) < ANSWERS:
            self._answered = now
            soon = now + self._node.rng.uniform(0, ANSWER_WITHIN)
            self._next = min(self._next, soon)
            self._sooner.set()

    def _refuse(self, reason: str, host: str) -> None:
        if reason in {"own", "duplicate"}:  # each arrives by multicast and broadcast
            return
        self._node.count(reason)
        last = self._verifier.last
        if reason == "clock" and last is not None:
            ahead = last.wall_ms / 1000 - self._node.wall_clock()
            self._node.say(
                "beacon_clock",
                peer=last.node,
                ahead=f"{ahead:+.0f} s",
                remedy="synchronize both machines' clocks with NTP, or raise window=",
            )
        elif reason == "name_taken" and last is not None:
            self._node.say(
                "name_taken",
                peer=last.node,
                remedy="give each node its own name, and restart this one",
            )
        elif reason in {"form", "forged"}:
            self._node.say(
                "beacon_refused", host=host, reason=reason, remedy=_why(reason)
            )

    def _me(self) -> Beacon:
        node = self._node
        wall_ms = int(node.wall_clock() * 1000)
        return Beacon(
            node.ring(), node.info(), node.incarnation(), self._sequence, wall_ms
        )

    def _current_keys(self) -> BeaconKeys:
        secrets = self._node.secrets()
        if secrets != self._secrets:
            self._secrets, self._keys = secrets, self._beacons.keys(secrets)
        return self._keys


def _is_ipv6_loopback(host: str) -> bool:
    try:
        address = IPv6Address(host)
    except ValueError:
        return False
    mapped = address.ipv4_mapped
    return address.is_loopback or (mapped is not None and mapped.is_loopback)


def _why(reason: str) -> str:
    if reason == "form":
        return "encrypt beacons on all nodes, or on none"
    return "give all nodes the same cookie, or the two clusters different ports"
