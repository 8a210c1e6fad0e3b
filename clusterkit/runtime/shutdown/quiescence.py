"""Quiescence: the wait of an ending node until no handler is queued or at work.

*Work* is a cast, or a call from before the door has closed. Later calls are answered but not
awaited, or a busy node would never be quiet. The wait is repeated before each actor stops,
since a `terminate` may cast. From `returns_at` on, it returns the backlogs of the actors that
still have work, together with the casts that the door holds for them.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.runtime.process.mailbox import Own, is_of_peer
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.runtime.drop_counts import Why
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.wire.messages import Record

POLL: Final = 0.05
"""Seconds between two looks at what the door holds, and more for each 1,000 busy actors."""


class Quiescence:
    """Lets the handlers of an ending node finish.

    Attributes:
        callers: The tasks that wait for the shutdown. It cannot wait for their actors.
        is_over: Whether the time for these waits has run out.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.callers: set[trio.lowlevel.Task] = set()
        self.is_over, self._looks_at = False, -inf
        self._calls: dict[int, Record] = {}  # from before the door has closed
        self._woken: dict[Process, None] = {}
        self._change: trio.Event | None = None

    def note_work(self) -> None:
        """Note the work that is inside when the door closes."""
        for process in active(self._runtime):
            if process.server._lingers:  # noqa: SLF001
                self._calls |= {id(r): r for r in process.work() if r[m.KIND] == m.CALL}
            if self._has_work(process):
                self._runtime.door.note_work(process)
                process.resume()  # as its stop would

    async def wait(self) -> None:
        """Wait for the work inside, and then for the casts with which local senders wait."""
        await self._until_idle()
        if self._runtime.door.admit_waiting_senders():
            await trio.sleep(POLL / 10)
            await self._until_idle()

    def wake(self, process: Process) -> None:
        """Look at an actor again, since it has handled a message."""
        if self._change is not None:
            self._woken[process] = None
            self._change.set()

    def relieve(self, process: Process) -> None:
        """Return the casts that the door holds for an actor, so their senders need not wait."""
        if self._runtime.restart_casts.stays or not self._has_work(process):
            self._return_backlog(process, "door_full", is_last=True)

    async def _until_idle(self) -> None:
        runtime, times = self._runtime, self._runtime.shutdown.times
        advanced_at, before = runtime.now(), None
        while busy := self._busy():
            now, quiet_by = runtime.now(), runtime.shutdown.times.quiet_by
            self.is_over = now >= quiet_by
            for process in busy if self.is_over or now >= times.returns_at else ():
                self._return_backlog(process, "out_of_time", is_last=self.is_over)
            if self.is_over:
                return
            if now >= self._looks_at:
                if (state := [*map(self._progress, busy)]) != before:
                    advanced_at, before = now, state
                if now >= times.stalls_at(advanced_at):
                    runtime.shutdown.stall()
                runtime.door.open_where_awaited()
                self._looks_at = now + POLL * (1 + len(busy) // 1000)
            due = times.returns_at if now < times.returns_at else inf
            with trio.move_on_at(min(self._looks_at, due, quiet_by)):
                await self._follow(busy)
                await trio.lowlevel.checkpoint()  # for a sender that has just got room

    def _progress(self, p: Process) -> object:
        """Return a value that changes when an actor advances."""
        return p, p.mailbox.load, self._runtime.door.deferred.get(p), id(p.current)

    async def _follow(self, busy: list[Process]) -> None:
        """Wait until these actors have no work, and pass them their deferred casts meanwhile."""
        door, self._woken = self._runtime.door, dict.fromkeys(busy)
        while True:
            if first := door.with_local_cast():
                awaited = [first]
            else:
                awaited, self._woken = [*filter(door.admit_next, self._woken)], {}
            while busy and not self._has_work(busy[-1]):
                busy.pop()
            if not busy:
                return
            for process in (busy[-1], *awaited):
                process.mailbox.waited_for = True  # its loop then calls `wake`
            self._change = trio.Event()
            await self._change.wait()

    def _busy(self) -> list[Process]:
        """Return the actors that have work, and let the door forget the others."""
        door = self._runtime.door
        others = (p for p in door.busy if not any(map(p.has_in_tree, self.callers)))
        door.busy = dict.fromkeys(filter(self._has_work, others))
        return list(door.busy)

    def _return_backlog(self, process: Process, why: Why, *, is_last: bool) -> None:
        """Return the casts that wait for an actor, unless it may still need or take them."""
        runtime, handlers = self._runtime, process.running_concurrently
        is_moving = runtime.router.owner(process.name) not in (None, runtime.name)
        if is_moving and not is_last:
            return
        if handlers is not None and any(map(is_of_peer, handlers.waiting())):
            handlers.put_back()
        elif runtime.door.needs.awaits_message(process) and not is_last:
            return
        runtime.door.admit_peers(process)
        runtime.restart_casts.return_backlog(process, why)

    def _has_work(self, process: Process) -> bool:
        """Return whether an actor has work. An `Own` cast may belong to an endless loop."""
        if process.name.startswith("_"):
            return False
        return bool(self._runtime.door.deferred.get(process)) or any(
            type(r) is not Own if r[m.KIND] == m.CAST else id(r) in self._calls
            for r in process.work()
        )


def active(runtime: Runtime) -> Iterator[Process]:
    """Yield the actors and entities that are not idle."""
    for p in list(runtime.registry.table.values()):
        if p.current or p.mailbox.load or p.mailbox.queue or p.is_in_init:
            yield p
