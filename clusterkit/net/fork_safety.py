"""Keeps a node's sockets and locks out of forked child processes.

A child has a copy of every descriptor. A copied listener keeps the port in use, a
copied lock keeps the state file locked, and a copied connection never ends for the
peer, for as long as the child lives. So each child replaces its copies by the null
device. It does not close them: Python objects in the child still have their numbers,
and would later close another file that got the same number.
"""

from __future__ import annotations

import os
import socket
from typing import TYPE_CHECKING, Protocol
from weakref import WeakSet

if TYPE_CHECKING:
    from collections.abc import Iterator


_INTERNET = {socket.AF_INET, socket.AF_INET6}


class HasDescriptor(Protocol):
    """A socket, or another object with a descriptor."""

    def fileno(self) -> int:
        """Return the descriptor, -1 once it is closed."""
        ...


class Descriptor:
    """A descriptor that no socket or file object of this program owns.

    Args:
        number: The descriptor; open.
    """

    def __init__(self, number: int) -> None:
        self._number = number
        self._file = _identity(number)

    def fileno(self) -> int:
        """Return the descriptor, -1 if it is closed or belongs to another file now."""
        try:
            return self._number if _identity(self._number) == self._file else -1
        except OSError:
            return -1


class ListeningDescriptor(Descriptor):
    """A listening TCP socket that a library uses, with the connections it accepts.

    Args:
        number: Its descriptor; open.
    """

    def __init__(self, number: int) -> None:
        super().__init__(number)
        host, self._port = _local_address(number) or ("", 0)
        self._hosts = None if host in {"0.0.0.0", "::"} else {host}  # noqa: S104

    def accepted(self) -> Iterator[int]:
        """Yield the descriptors of the connections that are open in this process."""
        try:
            names = os.listdir("/dev/fd")  # noqa: PTH208 - only the numbers
        except OSError:
            return  # a container without /proc
        for name in names:
            host, port = _local_address(int(name)) or ("", 0)
            if port == self._port and (self._hosts is None or host in self._hosts):
                yield int(name)


def _local_address(number: int) -> tuple[str, int] | None:
    """Return the local address of a TCP socket; None for another descriptor."""
    try:
        sock = socket.socket(fileno=number)
    except OSError:
        return None
    try:
        if sock.type != socket.SOCK_STREAM or sock.family not in _INTERNET:
            return None
        host, port = sock.getsockname()[:2]
        return host, port
    finally:
        sock.detach()


def _identity(number: int) -> tuple[int, int]:
    found = os.fstat(number)
    return found.st_dev, found.st_ino


_ours: WeakSet[HasDescriptor] = WeakSet()


def keep_from_children(file: HasDescriptor) -> None:
    """Replace a descriptor by the null device in children that are forked from now on.

    Args:
        file: Its owner, which is not kept alive by this.
    """
    _ours.add(file)


def _replace_all() -> None:
    nothing = os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC)
    for file in list(_ours):
        numbers = [file.fileno()]
        if isinstance(file, ListeningDescriptor):
            numbers += file.accepted()
        for number in numbers:
            if number >= 0:
                os.dup2(nothing, number, inheritable=False)
    os.close(nothing)


os.register_at_fork(after_in_child=_replace_all)
