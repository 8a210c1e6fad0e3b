"""A simulated disk: it loses unsynced data in a crash, and fails when a test wants it.

`MemoryDisk` implements `clusterkit.net.transport.Disk`. Invariant: after a crash, a
replaced file has its old or its new content and never a mixture. A file that was
appended to may have a part of the last append.
"""

from __future__ import annotations

import errno
from collections import deque
from dataclasses import dataclass, field
from random import Random
from typing import Literal

import trio

from clusterkit.errors import StateInUse
from clusterkit.frozen import frozen
from clusterkit.names import Duration, to_seconds


@dataclass(slots=True)
class _Platter:
    """The state of the disk that survives a crash."""

    rng: Random
    latency: float
    capacity: int | None
    files: dict[str, bytes] = field(default_factory=dict)
    locks: dict[str, MemoryDisk] = field(default_factory=dict)


@frozen
class _Write:
    """A write under way."""

    path: str
    data: bytes
    appends: bool

    def old(self, files: dict[str, bytes]) -> bytes:
        """Return the content to which the data is appended; b"" for a replacement."""
        return files.get(self.path, b"") if self.appends else b""


class MemoryDisk:
    """A simulated disk, used by one process until that process ends.

    `crash` simulates the end of the process and returns the disk for the next one.
    Files are kept, locks are released, and a write under way is completed, lost or cut
    short.

    Args:
        rng: Decides what a crash leaves and how long a write takes.
        latency: Average seconds for a write. Each takes from 0.5 to 1.5 times as long.
        capacity: Size of the disk in bytes; None for no limit. Replacing a file needs
            room for the new content beside the old.
    """

    def __init__(
        self,
        rng: Random | None = None,
        *,
        latency: Duration = 0.0,
        capacity: int | None = None,
    ) -> None:
        rng = rng or Random(0)  # noqa: S311 - a simulation, no secret
        self._platter = _Platter(rng, to_seconds(latency), capacity)
        self._alive = True
        self._under_way: _Write | None = None
        # One write at a time, as `FileDisk` uses one thread.
        self._one_writer = trio.Lock()
        self._failures: dict[str, deque[OSError]] = {"read": deque(), "write": deque()}

    def __repr__(self) -> str:
        return f"<MemoryDisk {sorted(self.files)} {'live' if self._alive else 'dead'}>"

    @property
    def files(self) -> dict[str, bytes]:
        """The content of each file, by path. Change it to delete or corrupt files."""
        return self._platter.files

    @property
    def capacity(self) -> int | None:
        """The size of the disk in bytes; lower it to make the disk full."""
        return self._platter.capacity

    @capacity.setter
    def capacity(self, size: int | None) -> None:
        self._platter.capacity = size

    def fail_next(
        self, error: OSError, operation: Literal["read", "write"] = "write"
    ) -> None:
        """Make the next read or write raise an error.

        Several calls add up; the errors are raised in their order. A failed append
        writes a random part of its data, and a failed replacement leaves the old file.

        Args:
            error: The exception to raise.
            operation: Whether it hits a read or a write.
        """
        self._failures[operation].append(error)

    def crash(self) -> MemoryDisk:
        """Simulate a crash of the process; return the disk for the next one.

        A replacement under way is either done or not, and an append has written a
        random part of its data. All further calls of this object raise `OSError`.
        """
        self._alive = False
        if self._under_way is not None:
            self._tear(self._under_way)
            self._under_way = None
        for path in list(self._platter.locks):
            self.unlock(path)
        return self.share()

    def share(self) -> MemoryDisk:
        """Return another `MemoryDisk` on the same files, for a second process."""
        other = MemoryDisk()
        other._platter = self._platter
        return other

    async def lock(self, path: str) -> None:
        """Lock `path` until `unlock` or `crash`.

        Raises:
            StateInUse: The path is locked, by this process or another.
            OSError: The process has crashed.

        Cancellation:
            The path is not locked.
        """
        await trio.lowlevel.checkpoint()
        self._check_alive()
        if path in self._platter.locks:
            raise StateInUse(f"{path} is in use; stop that node or use another path")
        self._platter.locks[path] = self

    def unlock(self, path: str) -> None:
        """Release the lock on `path`, if this process holds it."""
        if self._platter.locks.get(path) is self:
            del self._platter.locks[path]

    async def read(self, path: str) -> bytes | None:
        """Return the content of a file, None if it does not exist.

        Raises:
            OSError: Given to `fail_next`, or the process has crashed.

        Cancellation:
            Nothing is read, and an error from `fail_next` is kept for the next read.
        """
        await trio.lowlevel.checkpoint()
        self._check_alive()
        self._raise_ordered("read")
        return self.files.get(path)

    async def replace_atomically(self, path: str, data: bytes) -> None:
        """Write `data` and sync it; a crash leaves the old or the new content.

        Raises:
            OSError: The disk is full, the error was given to `fail_next`, or the
                process has crashed.

        Cancellation:
            A write that has begun is completed, as it would be in a thread.
        """
        await self._write(_Write(path, bytes(data), appends=False))

    async def append_synced(self, path: str, data: bytes) -> None:
        """Append `data` and sync it.

        Raises:
            OSError: The disk is full, the error was given to `fail_next`, or the
                process has crashed. A part of `data` may have been appended.

        Cancellation:
            A write that has begun is completed, as it would be in a thread.
        """
        await self._write(_Write(path, bytes(data), appends=True))

    async def _write(self, write: _Write) -> None:
        await trio.lowlevel.checkpoint_if_cancelled()
        with trio.CancelScope(shield=True):
            async with self._one_writer:
                self._check_alive()
                self._under_way = write
                latency = self._platter.latency * (0.5 + self._platter.rng.random())
                await trio.sleep(latency)
                self._check_alive()
                self._under_way = None
                self._finish(write)

    def _finish(self, write: _Write) -> None:
        if self._failures["write"]:
            if write.appends:
                self._tear(write)
            self._raise_ordered("write")
        room = self._room()
        if len(write.data) <= room:
            self._store(write, len(write.data))
            return
        if write.appends:
            self._store(write, int(room))
        raise OSError(errno.ENOSPC, "no space left on the simulated disk", write.path)

    def _room(self) -> float:
        if self.capacity is None:
            return float("inf")
        return max(0, self.capacity - sum(map(len, self.files.values())))

    def _tear(self, write: _Write) -> None:
        """Write what a crash during the write could leave."""
        rng = self._platter.rng
        if write.appends:
            self._store(write, rng.randint(0, len(write.data)))
        elif rng.random() < 0.5:
            self._store(write, len(write.data))

    def _store(self, write: _Write, size: int) -> None:
        self.files[write.path] = write.old(self.files) + write.data[:size]

    def _raise_ordered(self, operation: Literal["read", "write"]) -> None:
        if self._failures[operation]:
            raise self._failures[operation].popleft()

    def _check_alive(self) -> None:
        if not self._alive:
            raise OSError(errno.EIO, "the process of this disk has crashed")
