"""Lifelines: sockets that stay open after a Bye, and so show when a node has really ended.

A node cannot say that it has ended, and does not know how long its cleanups will take. So it
holds its end of a connection until then, and the peer waits for the system to close it.
"""

from __future__ import annotations

import socket
from typing import Final

import trio

from clusterkit.net.fork_safety import Descriptor, keep_from_children

_PROBES: Final = {"TCP_KEEPIDLE": 5, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}
"""Options with which TCP notices in 20 s that the other machine no longer answers."""

_until_exit: Final[list[Descriptor]] = []
"""Bare descriptors, since Python would close a socket object before the process exits."""


class Lifelines:
    """The sockets that an ending node holds; `last_until_exit` if its process is the node."""

    def __init__(self) -> None:
        self.last_until_exit = False
        self._held: list[socket.socket | None] = []

    def hold(self, sock: socket.socket | None) -> None:
        """Take over a socket; a simulation has none."""
        self._held.append(sock)

    def close(self) -> None:
        """Let the peers see that the node has ended, now or at the exit of its process."""
        for sock in filter(None, self._held):
            if self.last_until_exit:
                _until_exit.append(Descriptor(sock.detach()))
                keep_from_children(_until_exit[-1])
            else:
                sock.close()


async def wait_closed(sock: socket.socket) -> bool:
    """Wait until the other end closes a socket; return False if it ceases to answer."""
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name in _PROBES.keys() & vars(socket):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), _PROBES[name])
        receive = trio.socket.from_stdlib_socket(sock).recv
        while await receive(4096):
            pass  # the peer has sent this before it knew of the Bye
    except OSError as error:  # a socket with unread bytes is closed by a reset
        return isinstance(error, ConnectionError)
    return True
