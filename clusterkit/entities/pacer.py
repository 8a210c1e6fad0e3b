"""`Pacer`: admits the work that is due together on a host in portions.

A call waits for all tasks that are ready in a pass of the loop, and for all entities in its
commit. So the next portion begins when the loop and the store have caught up. The pacer
does not wait for the work's end, so work that is slow or hangs holds up no other.

Under many callers the store never catches up, while their calls cause more work. So each
call adds *credit*. While there is credit, new work lets the oldest work of its lane begin.
"""

from __future__ import annotations

from collections import OrderedDict
from contextvars import copy_context
from math import inf
from typing import TYPE_CHECKING, Final, Literal, TypeAlias

import trio

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.actors.runner import Event
    from clusterkit.runtime.runtime import Runtime

Lane: TypeAlias = Literal["deadline", "retry", "start", "post", "child", "idle"]
_Work: TypeAlias = "tuple[Callable[..., object], tuple[object, ...]]"

PORTION: Final = 64
"""Pieces of work that begin together."""

CALL_CREDIT: Final = 4
"""Pieces of work for which a durable call pays. Each portion halves the unused credit."""

WINDOW: Final = 0.1
"""Seconds after which a portion that has not become full is forgotten."""

PASSES: Final = 4
"""Passes of the loop in which a portion gets to the store."""

TICK: Final = 0.001
MAX_TICKS: Final = 32
"""The pauses for which a portion waits for the store at most, so that calls cannot starve it.
A busy loop makes them longer."""


class Pacer:
    """Lets its lanes take turns, so none crowds out another. Each keeps its order.

    Args:
        backlog: Returns how many entities wait for the store.
    """

    def __init__(self, runtime: Runtime, backlog: Callable[[], int]) -> None:
        self._runtime = runtime
        self._backlog = backlog
        self._lanes: dict[Lane, OrderedDict[_Work, None]] = {}
        self._room = PORTION
        self._credit = 0
        self._began = -inf  # of the present portion
        self._is_running = False
        self._context = copy_context()  # not that of the first work to wait

    def __repr__(self) -> str:
        return f"<Pacer queued={sum(map(self.queued, self._lanes))}>"

    def queued(self, lane: Lane) -> int:
        """Return how much work waits in a lane."""
        return len(self._lanes.get(lane, ()))

    def submit(
        self, lane: Lane, function: Callable[..., object], *args: object
    ) -> None:
        """Call a function now or in a later portion, unless the same call waits already.

        It must not raise. A node that ends drops it.
        """
        if not self._is_running:
            if (now := self._runtime.now()) > self._began + WINDOW:
                self._began, self._room = now, PORTION
            if self._room:
                self._room -= 1
                function(*args)
                return
            self._is_running, self._credit = True, 0
            self._context.copy().run(self._runtime.spawn, self._run)
        self._lanes.setdefault(lane, OrderedDict())[function, args] = None
        if self._credit and lane != "idle":  # each start of an entity expedites "idle"
            self._credit -= 1
            self.expedite(lane, 1)

    def note_call(self) -> None:
        """Add the credit for a call."""
        self._credit += CALL_CREDIT

    async def wait(self, lane: Lane, admitted: Event) -> None:
        """Wait for a place in a portion, with a new event of the caller's loop."""
        self.submit(lane, admitted.set)
        if not admitted.is_set():
            await admitted.wait()

    def expedite(self, lane: Lane, most: int) -> None:
        """Do the oldest work of a lane now, beside the portions."""
        while most and (queue := self._lanes.get(lane)):
            (function, args), _ = queue.popitem(last=False)
            if not queue:
                del self._lanes[lane]
            most -= 1
            self._context.copy().run(function, *args)

    async def _run(self) -> None:
        while self._lanes:
            await self._catch_up()
            self._credit //= 2
            self._began, self._room = self._runtime.now(), PORTION
            while self._lanes and self._room:
                lane = next(iter(self._lanes))
                queue = self._lanes.pop(lane)
                (function, args), _ = queue.popitem(last=False)
                if queue:
                    self._lanes[lane] = queue
                self._room -= 1
                function(*args)
        self._is_running = False

    async def _catch_up(self) -> None:
        for _ in range(PASSES):
            await trio.lowlevel.checkpoint()
        for _ in range(MAX_TICKS):
            await trio.sleep(TICK)
            if self._backlog() < PORTION:
                return
