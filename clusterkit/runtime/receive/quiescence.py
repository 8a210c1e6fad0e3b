"""Quiescence: the wait of an ending node until its actors have no casts.

The door keeps new work out meanwhile. The wait is repeated before each actor's turn to stop.
`node/shutdown.py` has a timeline.
"""

from __future__ import annotations

from itertools import chain
from math import inf
from operator import is_not
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.runtime.process.mailbox import Own, is_of_peer
from clusterkit.wire import messages as m
from clusterkit.wire.peer_ending import is_named_actor

if TYPE_CHECKING:
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime

PATIENCE: Final = 0.1
"""Share of a shutdown's time after which the node judges its pace, and after which a
`terminate` also gets the casts that the door has held."""

URGENT_AFTER: Final = 0.2
"""Share after which handlers wait for no restart. A backlog has gone back by then, so that a
crash does not lose it."""

CALLBACK_AFTER: Final = 0.025
"""Share without an advance after which a peer that owes an answer may cast to an idle actor."""

STANDSTILL: Final = 0.35
"""Share of a shutdown's time without an advance, after which a handler is taken to wait for
what the door holds. Less would let new work in behind each slow handler."""

QUIET_BY: Final = 0.5
"""Share of a shutdown's time after which the actors stop, even with casts."""

POLL: Final = 0.005
LONGEST_POLL: Final = 0.05
"""Seconds between two looks at the actors that have casts; the pause doubles."""


class Quiescence:
    """Lets the casts of an ending node finish.

    Attributes:
        callers: The tasks that wait for the shutdown. It cannot wait for their actors.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.callers: set[trio.lowlevel.Task] = set()
        self._is_over = False
        self._closed_at = inf
        self._stays, self._timeout, self._deadline = False, 0.0, -inf

    def begin(self, began: float, timeout: float, *, stays: bool) -> None:
        """Close the door for a shutdown that has `timeout` seconds from `began` on."""
        runtime = self._runtime
        self._stays, self._timeout, self._closed_at = stays, timeout, runtime.now()
        self._deadline, self._is_over = began + timeout * QUIET_BY, False
        runtime.door.close(timeout * PATIENCE)
        for process in filter(_has_casts, runtime.registry):
            runtime.door.busy[process] = None
            process.resume()  # as its stop would

    @property
    def is_urgent(self) -> bool:
        """Whether its handlers have no time left to wait for the restart of another node."""
        return self._runtime.now() >= self._closed_at + self._timeout * URGENT_AFTER

    async def wait(self, process: Process) -> None:
        """Wait before an actor's turn until no cast is queued or at work, if there is time."""
        door = self._runtime.door
        if door.is_holding or not door.is_closed:
            return
        if self._is_over:
            with door.holding():
                if self._stays and process in door.busy:
                    self._return_backlog(process, is_last=True)
            return
        with door.holding():
            await self._until_idle()
            if door.admit_waiting_senders():
                await trio.sleep(POLL)
                await self._until_idle()
        if self._runtime.now() >= self._deadline:
            self._is_over = True
            door.admit_waiting_senders()

    def relieve(self, process: Process) -> None:
        """Return the casts that the door holds for an actor, so their senders need not wait."""
        if self._stays or not _has_casts(process):
            self._return_backlog(process, is_last=True)

    async def _until_idle(self) -> None:
        door, timeout = self._runtime.door, self._timeout
        now = began = advanced_at = self._runtime.now()
        loads, pause = (first := self._loads()), POLL
        while loads:
            left = self._deadline - now
            if self._stays and (left <= 0 or now >= began + timeout * PATIENCE):
                for process in _too_slow(first, loads, now - began, left):
                    self._return_backlog(process, is_last=left <= 0)
            if left <= 0:
                return
            door.open_where_awaited(
                is_stalled=now >= advanced_at + timeout * STANDSTILL
            )
            if now >= advanced_at + timeout * CALLBACK_AFTER:
                door.admit_callbacks()
            before, items = loads, [process.current for process in loads]
            await trio.sleep(min(pause, left))
            now, loads = self._runtime.now(), self._loads()
            if loads != before or any(map(is_not, items, (p.current for p in before))):
                advanced_at = now
            pause = min(2 * pause, LONGEST_POLL)

    def _loads(self) -> dict[Process, int]:
        """Return how many messages are queued or at work in each actor that has casts."""
        door = self._runtime.door
        others = (p for p in door.busy if not any(map(p.has_in_tree, self.callers)))
        door.busy = dict.fromkeys(filter(_has_casts, others))
        return {p: p.mailbox.load + bool(p.current) or 1 for p in door.busy}

    def _return_backlog(self, process: Process, *, is_last: bool) -> None:
        """Return the casts that wait for an actor, unless it may need one of them."""
        door, handlers = self._runtime.door, process.running_concurrently
        if handlers is not None and any(map(is_of_peer, handlers.waiting())):
            handlers.put_back()
        elif door.awaits_message(process) and not is_last:
            return
        door.admit_peers(process)
        self._runtime.restart_casts.return_backlog(process)


def _too_slow(
    first: dict[Process, int], loads: dict[Process, int], spent: float, left: float
) -> list[Process]:
    """Return the actors that will not finish at their pace; all, if the node will not.

    One actor's backlog may become another's, and a quick actor may hide a slow one.
    """

    def is_slow(before: int, load: int) -> bool:
        return left <= 0 or load * spent > (before - load) * left

    if is_slow(sum(first.values()), sum(loads.values())):
        return list(loads)
    return [p for p, load in loads.items() if p in first and is_slow(first[p], load)]


def _has_casts(process: Process) -> bool:
    """Return whether a cast waits or is at work. An `Own` one may belong to an endless loop."""
    if not is_named_actor(process.name):
        return False
    handlers = process.running_concurrently
    backlog = () if handlers is None else handlers.waiting()
    queued = (item[0] for item in chain(process.mailbox.queue, backlog))
    records = chain(queued, process.casts_at_work())
    return any(r[m.KIND] == m.CAST and type(r) is not Own for r in records)
