"""UDP: multicast and broadcast datagrams, as an interface and on real sockets.

`Datagrams` and `DatagramTransport` are the interface, `UdpTransport` opens real
sockets. `clusterkit.testing` has simulated ones. Invariant: no datagram makes `receive`
raise, since anyone who can reach the port may send anything.
"""

from __future__ import annotations

import errno
import fcntl
import socket
import struct
import sys
from contextlib import suppress
from ipaddress import IPv4Address, ip_address
from typing import TYPE_CHECKING, Final, Protocol

import trio

from clusterkit.frozen import frozen
from clusterkit.names import Address
from clusterkit.net.fork_safety import keep_from_children

if TYPE_CHECKING:
    from collections.abc import Awaitable

_MOST: Final = 2_048
"""Most bytes that are read of a datagram: more than a valid beacon has, so that a
longer datagram is recognised as too long."""

_READS: Final = 200
_READ_TIME: Final = 0.01
"""At most `_READS` datagrams are read within `_READ_TIME` seconds. The system drops the
rest. A read costs about 15 µs, so a flood uses at most a third of a core."""

_SIOCGIFADDR, _SIOCGIFFLAGS = 0x8915, 0x8913
_LIVE: Final = 0x1 | 0x40  # IFF_UP, IFF_RUNNING; the latter needs a cable
_LOOPBACK_UP_RUNNING: Final = 0x8 | _LIVE

_MULTICAST_ALL: Final = 49  # Linux's IP_MULTICAST_ALL, missing in `socket`


@frozen(kw_only=True)
class Reach:
    """The group, broadcast address and port that a socket uses.

    Attributes:
        port: The UDP port of all addresses.
        group: The multicast group to join; None for no multicast.
        broadcast: The address for broadcasts; None for no broadcasts.
        interface: Address of the network interface to use; None lets the system choose.
    """

    port: int
    group: str | None = None
    broadcast: str | None = None
    interface: str | None = None

    @property
    def destinations(self) -> tuple[Address, ...]:
        """Where to send what all members of the group or network should receive."""
        hosts = (self.group, self.broadcast)
        return tuple(Address(host, self.port) for host in hosts if host is not None)


class Datagrams(Protocol):
    """A bound UDP socket."""

    async def receive(self) -> tuple[bytes, str]:
        """Return the next datagram and the host it came from.

        Raises:
            OSError: The socket is unusable.
        """
        ...

    def send(self, data: bytes, to: Address) -> Awaitable[None]:
        """Send a datagram. It may be lost without an error.

        Raises:
            OSError: The system could not send it.
        """
        ...

    def close(self) -> None:
        """Close at once."""
        ...


class DatagramTransport(Protocol):
    """Opens UDP sockets."""

    async def open(self, reach: Reach) -> Datagrams:
        """Bind a socket; several processes of a machine can share the port.

        Raises:
            OSError: The port cannot be bound, or the group cannot be joined.
        """
        ...

    async def leaves_by(self, host: str) -> str:
        """Return the local address that packets to `host` would have; send nothing.

        Raises:
            OSError: There is no route to `host`.
        """
        ...

    def addresses(self) -> tuple[str, ...]:
        """Return the IPv4 addresses of the interfaces that are up, without loopback.

        The result is empty on systems where they cannot be listed.
        """
        ...


class UdpDatagrams:
    """Receives and sends datagrams on real sockets; see `Datagrams`.

    Args:
        sock: The socket that receives, bound to the port on all addresses.
        sender: The socket that sends. If an interface was chosen it is bound to the
            interface's address, because a broadcast leaves by the interface of its
            source address. Otherwise it is `sock` itself.
    """

    def __init__(
        self, sock: trio.socket.SocketType, sender: trio.socket.SocketType, reach: Reach
    ) -> None:
        self._sock = sock
        self._sender = sender
        self._reach = reach
        self._reads = 0
        self._since = trio.current_time()

    async def receive(self) -> tuple[bytes, str]:
        """Return the next datagram and the host it came from."""
        await self._limit_rate()
        while True:
            try:
                data, where = await self._sock.recvfrom(_MOST)
            except ConnectionError:
                continue  # an ICMP error for a datagram that was sent before
            return data, str(where[0])

    async def _limit_rate(self) -> None:
        """Sleep if `_READS` datagrams were read in less than `_READ_TIME` seconds."""
        self._reads += 1
        if self._reads < _READS:
            return
        left = self._since + _READ_TIME - trio.current_time()
        if left > 0:
            await trio.sleep(left)
        self._reads, self._since = 0, trio.current_time()

    async def send(self, data: bytes, to: Address) -> None:
        """Send a datagram."""
        if to.host == self._reach.group:
            # Join each time: an interface that was down has lost its membership.
            _join(self._sock, self._sender, self._reach)
        await self._sender.sendto(data, tuple(to))

    def close(self) -> None:
        """Close at once."""
        self._sock.close()
        self._sender.close()


class UdpTransport:
    """Opens IPv4 UDP sockets; see `DatagramTransport`."""

    async def open(self, reach: Reach) -> UdpDatagrams:
        """Bind the sockets and join the multicast group."""
        sock = sender = trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            _share_port(sock)
            # To all addresses: a socket bound to one address receives neither multicast
            # nor broadcast.
            await sock.bind(("", reach.port))
            if reach.interface is not None:
                sender = trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
                await sender.bind((reach.interface, 0))
            if reach.broadcast is not None:
                sender.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
            if reach.group is not None:
                _join(sock, sender, reach)
        except BaseException:
            sock.close()
            sender.close()
            raise
        keep_from_children(sock)
        keep_from_children(sender)
        return UdpDatagrams(sock, sender, reach)

    async def leaves_by(self, host: str) -> str:
        """Return the local address that packets to `host` would have."""
        with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            with suppress(OSError):  # only needed if `host` is a broadcast address
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
            await sock.connect((host, 9))  # any port will do: this sends nothing
            found = str(sock.getsockname()[0])
        if found == "0.0.0.0":  # noqa: S104 - some systems return this, not an error
            raise OSError(errno.ENETUNREACH, f"there is no route to {host}")
        return found

    def addresses(self) -> tuple[str, ...]:
        """Return the IPv4 addresses of the interfaces that are up, without loopback."""
        return _up_addresses() if sys.platform == "linux" else ()


def _share_port(sock: trio.socket.SocketType) -> None:
    """Let several processes bind the port; each receives multicast and broadcast."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    # On Linux it is not needed, and would keep processes of other users out.
    if hasattr(socket, "SO_REUSEPORT") and sys.platform != "linux":
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)


def _join(
    sock: trio.socket.SocketType, sender: trio.socket.SocketType, reach: Reach
) -> None:
    """Join the multicast group on the interface, and send to the group by it."""
    ours = IPv4Address(reach.interface or 0).packed
    joined = IPv4Address(reach.group or 0).packed + ours
    try:
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, joined)
    except OSError as error:
        if error.errno != errno.EADDRINUSE:  # it has joined already
            raise
    sender.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, ours)
    sender.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_TTL, 1)
    sender.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_LOOP, 1)
    if sys.platform == "linux":
        # Do not receive groups that only other sockets of this machine have joined.
        sock.setsockopt(socket.IPPROTO_IP, _MULTICAST_ALL, 0)


def _up_addresses() -> tuple[str, ...]:
    """Return the first IPv4 address of each interface; Linux only (netdevice(7))."""
    found = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for _, name in socket.if_nameindex():
            try:
                flags = _ioctl(sock, _SIOCGIFFLAGS, name, 2)
                if int.from_bytes(flags, sys.byteorder) & _LOOPBACK_UP_RUNNING == _LIVE:
                    found.append(
                        str(IPv4Address(_ioctl(sock, _SIOCGIFADDR, name, 8)[4:]))
                    )
            except OSError:
                continue  # the interface has no IPv4 address, or was removed
    return tuple(found)


def _ioctl(sock: socket.socket, what: int, name: str, size: int) -> bytes:
    request = struct.pack("16s24x", name.encode())
    return fcntl.ioctl(sock, what, request)[16 : 16 + size]


def is_ipv4(host: object) -> bool:
    """Return whether `host` is the text of an IPv4 address."""
    try:
        return isinstance(host, str) and ip_address(host).version == 4
    except ValueError:
        return False
