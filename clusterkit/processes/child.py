"""One child of `in_process`, as its parent sees it."""

from __future__ import annotations

import os
import pickle  # noqa: TID251 - only between a process and its own child
import socket
import threading
from contextlib import ExitStack, suppress
from contextvars import Context, copy_context
from typing import TYPE_CHECKING, Final

from clusterkit.net.fork_safety import keep_from_children
from clusterkit.processes.frames import LENGTH, framed, read_frame
from clusterkit.processes.group import ProcessGroup
from clusterkit.processes.log_relay import LogReceiver
from clusterkit.processes.serving import LOAD, RUN, Program, read_permit

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.processes.waiting import CallerWaits

IMPORT_LIMIT: Final = 300.0
"""Seconds for which a child may go on importing for a call that was cancelled."""

_SERVE: Final = "from clusterkit.processes.serving import serve; serve()"

_STARTING: Final = threading.RLock()
"""Makes a fork wait while a thread starts a child. That start would wait for the fork's end,
because the fork would inherit a pipe of `Popen`."""

os.register_at_fork(
    before=_STARTING.acquire,
    after_in_parent=_STARTING.release,
    after_in_child=_STARTING.release,
)


class Child:
    """One process, and the sockets to it.

    A cancel must kill a function that has begun. But it must spare a child that still starts or
    imports, or a start that outlasts the callers' timeout would never end. So each call comes
    with a *permit*, which is one byte in a socket that both processes can read. The child takes
    it before the function begins, and a cancel tries to take it back. Only one of them gets it.

    Attributes:
        has_answered: Whether it has ever finished a call.
    """

    def __init__(self) -> None:
        self._program = framed(pickle.dumps(Program.current()))
        self._unsent: memoryview | None = None  # of a call whose permit was taken back
        self.has_answered = False
        with _STARTING, ExitStack() as on_error, ExitStack() as always:
            self._socket, calls = _pair(on_error, always)
            logs, their_logs = _pair(on_error, always)
            self._grants, self._permits = _pair(on_error, on_error)
            self._socket.setblocking(False)  # noqa: FBT003
            self._permits.setblocking(False)  # noqa: FBT003
            theirs = [each.fileno() for each in (calls, self._permits, their_logs)]
            self._group = ProcessGroup(["-c", _SERVE], theirs)
            on_error.pop_all()
            for own in self._socket, logs, self._grants, self._permits:
                keep_from_children(own)
        self._logs = LogReceiver(logs)

    @property
    def is_alive(self) -> bool:
        """Whether the process still runs."""
        return self._group.process.poll() is None

    async def ask(self, call: bytes, waiter: CallerWaits) -> bytearray:
        """Send a packed call, and return its packed outcome.

        After any error but a `ChildProcessError`, call `recover`.
        """
        program, self._program = self._program, b""
        self._logs.context = copy_context()
        try:
            self._grants.send(RUN)
            await self._send(program + framed(call), waiter)
            await self._wait(memoryview(b""), waiter)
            (length,) = LENGTH.unpack(await self._receive(LENGTH.size, waiter))
            outcome = await self._receive(length, waiter)
        except (EOFError, ConnectionError):
            status = self.stop()
            how = f"by signal {-status}" if status < 0 else f"with status {status}"
            raise ChildProcessError(
                f"the child process of in_process has ended {how}; look for a lack of "
                "memory, or for a crash in its output"
            ) from None
        self._logs.context, self.has_answered = Context(), True
        return outcome

    def recover(self, call: bytes, then: Callable[[Child | None], None]) -> None:
        """After a cancel, let the imports of a call end; or kill the child, and start another.

        `then` gets the child that is ready afterwards, in any thread.
        """
        unsent, self._unsent = self._unsent, None
        if unsent is None:
            self._kill()

        def prepare() -> None:
            ready = None
            try:
                if unsent is not None:
                    ready = self._after_imports(unsent)
                else:
                    self._group.wait()  # a large process takes a while to free its memory
                    with suppress(OSError):  # the next caller tries again
                        ready = Child()._after_loading(call)  # noqa: SLF001
            finally:
                then(ready)

        try:
            threading.Thread(
                target=prepare, name="clusterkit child", daemon=True
            ).start()
        except RuntimeError:  # Python is exiting, and starts no thread
            self._kill()
            then(None)

    def stop(self) -> int:
        """End a child that runs no function; return its exit status."""
        self._kill()
        status = self._group.wait()
        self._logs.wait()
        return status

    def _kill(self) -> None:
        self._group.kill()
        for each in self._socket, self._grants, self._permits:
            each.close()

    def _after_loading(self, call: bytes) -> Child | None:
        program, self._program = self._program, b""
        self._grants.send(LOAD)
        return self._after_imports(program + framed(call))

    def _after_imports(self, unsent: bytes | memoryview) -> Child | None:
        """Block until the child is through with a call that it must not run; None if it fails."""
        try:
            self._socket.settimeout(IMPORT_LIMIT)
            self._socket.sendall(unsent)
            read_frame(self._socket)
        except (EOFError, OSError):  # it has died, or it hangs
            self.stop()
            return None
        self._socket.setblocking(False)  # noqa: FBT003
        return self

    async def _wait(self, unsent: memoryview, waiter: CallerWaits) -> None:
        """Wait for room for the rest of a call, or else for its outcome."""
        try:
            await waiter.until_ready(self._socket.fileno(), to_write=bool(unsent))
        except BaseException:
            # An error from a signal handler may come anywhere. Only here is the rest known.
            self._unsent = unsent if read_permit(self._permits) else None
            raise

    async def _send(self, data: bytes, waiter: CallerWaits) -> None:
        rest = memoryview(data)
        while rest:
            try:
                rest = rest[self._socket.send(rest) :]
            except BlockingIOError:
                await self._wait(rest, waiter)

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


def _pair(first: ExitStack, second: ExitStack) -> tuple[socket.socket, socket.socket]:
    """Return two connected sockets that block, and let each stack close one of them."""
    pair = socket.socketpair()
    for stack, end in zip((first, second), pair, strict=True):
        stack.enter_context(end)
        end.setblocking(True)  # noqa: FBT003 - despite `setdefaulttimeout`
    return pair
