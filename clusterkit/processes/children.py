"""The children of `in_process`, as their parent sees them: one for each core."""

from __future__ import annotations

import atexit
import os
import pickle  # noqa: TID251 - only between a process and its own child
import socket
import threading
from collections import OrderedDict
from concurrent.futures import Future
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from clusterkit.net.fork_safety import keep_from_children
from clusterkit.processes.group import ProcessGroup
from clusterkit.processes.pickles import LENGTH
from clusterkit.processes.serving import Program

if TYPE_CHECKING:
    from clusterkit.processes.waiting import CallerWaits

_SERVE: Final = "from clusterkit.processes.serving import serve; serve()"


def usable_cores() -> int:
    """Return the number of cores on which this process may run."""
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


class Child:
    """One process, and the socket to it."""

    def __init__(self) -> None:
        self._unsent = [pickle.dumps(Program.current())]
        self._socket, other_end = socket.socketpair()
        keep_from_children(self._socket)
        with other_end:
            other_end.setblocking(True)  # noqa: FBT003 - despite `setdefaulttimeout`
            try:
                self._group = ProcessGroup(["-c", _SERVE], [other_end.fileno()])
            except BaseException:
                self._socket.close()
                raise
        self._socket.setblocking(False)  # noqa: FBT003

    @property
    def is_alive(self) -> bool:
        """Whether the process still runs."""
        return self._group.process.poll() is None

    async def ask(self, call: bytes, waiter: CallerWaits) -> bytearray:
        """Send a packed call, and return its packed outcome. Any error ends the child."""
        pickles, self._unsent = [*self._unsent, call], []
        try:
            for data in pickles:
                await self._send(LENGTH.pack(len(data)) + data, waiter)
            await waiter.until_ready(self._socket.fileno(), to_write=False)
            (length,) = LENGTH.unpack(await self._receive(LENGTH.size, waiter))
            return await self._receive(length, waiter)
        except (EOFError, ConnectionError):
            status = self.stop()
            how = f"by signal {-status}" if status < 0 else f"with status {status}"
            raise ChildProcessError(
                f"the child process of in_process has ended {how}; look for a lack of "
                "memory, or for a crash in its output"
            ) from None
        except BaseException:
            self._kill()
            # A large process takes a while to free its memory.
            with suppress(RuntimeError):  # Python is exiting, and starts no thread
                threading.Thread(target=self._group.wait, daemon=True).start()
            raise

    def stop(self) -> int:
        """End a child that is idle or dead; return its exit status."""
        self._kill()
        return self._group.wait()

    def _kill(self) -> None:
        self._group.kill()
        self._socket.close()

    async def _send(self, data: bytes, waiter: CallerWaits) -> None:
        rest = memoryview(data)
        while rest:
            try:
                rest = rest[self._socket.send(rest) :]
            except BlockingIOError:
                await waiter.until_ready(self._socket.fileno(), to_write=True)

    async def _receive(self, length: int, waiter: CallerWaits) -> bytearray:
        data = bytearray(length)
        rest = memoryview(data)
        while rest:
            try:
                count = self._socket.recv_into(rest)
            except BlockingIOError:
                await waiter.until_ready(self._socket.fileno(), to_write=False)
                continue
            if not count:
                raise EOFError
            rest = rest[count:]
        return data


class ChildPool:
    """Gives the cores to the callers of all loops and threads, in order of arrival.

    A caller's *claim* is a future that is done once the caller has a core.
    """

    def __init__(self) -> None:
        self.forget()

    def forget(self) -> None:
        """Begin without children, as a forked process must."""
        self._idle: list[Child] = []
        self._free_cores = usable_cores()
        self._waiting: OrderedDict[Future[None], None] = OrderedDict()
        # The garbage collector may close an abandoned call while this is held.
        self._lock = threading.RLock()

    async def ask(self, call: bytes, waiter: CallerWaits) -> bytearray:
        """Run a packed call in a child; return its packed outcome."""
        claim = Future[None]()
        try:
            with self._lock:
                self._waiting[claim] = None
                self._grant()
            if not claim.done():
                await waiter.until_done(claim)
            child = self._take_idle() or Child()
            outcome = await child.ask(call, waiter)
            self._idle.append(child)
            return outcome
        finally:
            with self._lock:
                self._waiting.pop(claim, None)
                if not claim.cancel():
                    self._free_cores += 1
                    self._grant()

    def stop_idle(self) -> None:
        """End the children that run no call."""
        while child := self._take_idle():
            child.stop()

    def _grant(self) -> None:
        while self._free_cores and self._waiting:
            claim, _ = self._waiting.popitem(last=False)
            if claim.set_running_or_notify_cancel():
                self._free_cores -= 1
                claim.set_result(None)

    def _take_idle(self) -> Child | None:
        """Take the living child that was used last, since its caches are the warmest."""
        with self._lock:
            while self._idle:
                if (child := self._idle.pop()).is_alive:
                    return child
                child.stop()
        return None


CHILDREN: Final = ChildPool()
atexit.register(CHILDREN.stop_idle)
os.register_at_fork(after_in_child=CHILDREN.forget)
