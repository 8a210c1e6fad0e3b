"""The shortcut `read_watch`: epoll goes on watching a socket between two reads.

`trio.lowlevel.wait_readable` arms epoll for one event, which takes a system call and several
calls of functions for each read. A `ReadWatch` arms it once, and then only tells trio which
task waits. It needs private parts of trio, so the import of this module tries it, as
`trio_internals` does for its shortcuts.
"""

from __future__ import annotations

import select
import socket
from contextlib import closing
from functools import partial
from types import coroutine
from typing import TYPE_CHECKING, Any

import trio
from trio.lowlevel import Abort, current_task, enable_ki_protection

from clusterkit.shortcuts import is_on
from clusterkit.trio_internals import (
    FAILED,
    RUNNING,
    expect,
    failure_of,
    let_others_run,
)

if TYPE_CHECKING:
    from collections.abc import Generator


class ReadWatch:
    """Lets the current task wait for a socket again and again.

    The event loop cannot sleep while the socket has unread bytes. So the task must wait for
    nothing else until the socket is closed, after `trio.lowlevel.notify_closing`.

    Attributes:
        is_armed: Whether epoll watches the socket. trio's `wait_readable` and `wait_writable`
            end that watch. So clear `is_armed` before you call either of them, and call
            `wait` only after they have returned.
    """

    __slots__ = ("_descriptor", "_io", "_request", "_task", "_waiters", "is_armed")

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._task = current_task()
        self._io: Any = RUNNING.runner.io_manager
        self._waiters = self._io._registered.default_factory()  # noqa: SLF001
        abort = partial(_abort, self._io, self._waiters, descriptor)
        with closing(trio.lowlevel.wait_task_rescheduled(abort)) as sleep:  # noqa: ASYNC105
            self._request = sleep.send(None)
        self.is_armed = False

    @enable_ki_protection
    @coroutine
    def wait(self) -> Generator[object, Any, None]:
        """Wait as `trio.lowlevel.wait_readable` does. The socket must be open."""
        if not self.is_armed:
            self._arm()
        waiters = self._io._registered[self._descriptor] = self._waiters  # noqa: SLF001
        waiters.read_task, waiters.current_flags = self._task, select.EPOLLIN
        try:
            (yield self._request).unwrap()
        except BaseException:
            self.is_armed = False
            raise

    def _arm(self) -> None:
        epoll = self._io._epoll  # noqa: SLF001
        try:
            epoll.modify(self._descriptor, select.EPOLLIN)
        except FileNotFoundError:  # nothing has waited for this socket yet
            epoll.register(self._descriptor, select.EPOLLIN)
        self.is_armed = True


def _abort(io: Any, waiters: Any, descriptor: int, _: object) -> Abort:
    waiters.read_task = None
    io._update_registrations(descriptor)  # noqa: SLF001
    return Abort.SUCCEEDED


def can_watch() -> bool:
    """Return whether a `ReadWatch` may be used."""
    return is_on("read_watch") and "read_watch" not in FAILED


async def _probe() -> None:
    """Wait for bytes, also beside a wait of trio's own, then be cancelled and closed."""
    ours, theirs = socket.socketpair()
    seen: list[object] = []
    watches: list[ReadWatch] = []
    scope = trio.CancelScope()

    async def read() -> None:
        watches.append(watch := ReadWatch(ours.fileno()))
        with scope:
            while True:
                await watch.wait()
                seen.append(ours.recv(1))
        try:
            await watch.wait()
        except trio.ClosedResourceError:
            seen.append("closed")

    with ours, theirs:
        ours.settimeout(0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(read)
            await let_others_run()
            for count in range(1, 5):
                theirs.send(b".")
                await let_others_run()
                expect("each byte wakes the task once", holds=seen == [b"."] * count)
                if count == 2:
                    watches[0].is_armed = False
                    await trio.lowlevel.wait_writable(ours)
            scope.cancel()
            await let_others_run()
            expect("a wait can be cancelled", holds=scope.cancelled_caught)
            trio.lowlevel.notify_closing(ours)
            await let_others_run()
            expect("closing ends a wait", holds=seen[-1] == "closed")


if _causes := sorted(FAILED.keys() & {"sleep", "task"}):
    FAILED["read_watch"] = f"it needs the shortcut {_causes[0]!r}"
elif (_failure := failure_of(partial(trio.run, _probe))) is not None:
    FAILED["read_watch"] = _failure
