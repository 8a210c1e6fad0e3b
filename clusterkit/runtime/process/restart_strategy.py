"""The children of a supervisor: in which order they end, and begin again.

A child that has crashed is restarted by its own task (`supervised`). That task asks here
whether it is its turn, since others may have to end or to begin before it. Code that changes
whose turn it is calls `proceed`, which lets the next child act. No step scans the children
that it does not concern, so a child costs the same however many there are.
"""

from __future__ import annotations

from collections import OrderedDict
from heapq import heappop, heappush
from itertools import count
from math import inf
from typing import TYPE_CHECKING

import trio

from clusterkit.errors import ActorDown, ChildGaveUp

if TYPE_CHECKING:
    from clusterkit.actors.supervisor import Supervisor
    from clusterkit.runtime.process.supervised import SupervisedProcess


class _Heap:
    """A set of children that finds the one with the lowest key."""

    def __init__(self) -> None:
        self.members: set[SupervisedProcess] = set()
        self._entries: list[tuple[int, SupervisedProcess]] = []

    def add(self, child: SupervisedProcess, key: int) -> None:
        if child not in self.members:
            self.members.add(child)
            heappush(self._entries, (key, child))

    def first(self) -> SupervisedProcess | None:
        while self._entries and self._entries[0][1] not in self.members:
            heappop(self._entries)
        return self._entries[0][1] if self._entries else None


class Children:
    """The children of one run of a supervisor.

    Args:
        supervisor: The process of the supervisor.
        server: Its instance, which has the strategy and the class keywords.

    Attributes:
        supervisor: As given.
        members: The children, the oldest first, each with its number in that order.
        are_ending: Whether the supervisor is ending them.
    """

    def __init__(self, supervisor: SupervisedProcess, server: Supervisor) -> None:
        self.supervisor = supervisor
        # A plain dict would step over its deleted entries to find the latest child.
        self.members: OrderedDict[SupervisedProcess, int] = OrderedDict()
        self.are_ending = False
        self._have_ended = False
        self._notices: trio.Event | None = None  # set when `hurry` has asked all
        self._ends_at = inf
        self._numbers = count()
        self._strategy = server.strategy
        self._together = server._clusterkit_stop_together  # noqa: SLF001
        self._shutdown = self._time_to_end = server._clusterkit_shutdown  # noqa: SLF001
        if self._shutdown == inf:  # a restart never waits for ever
            self._time_to_end = supervisor.runtime.config.drain_timeout
        self._to_end = _Heap()  # they restart with one that has crashed; latest first
        self._down = _Heap()  # younger children wait for these; oldest first
        self._settled = trio.lowlevel.ParkingLot()

    def __repr__(self) -> str:
        names = " ".join(child.name for child in self.members)
        return f"<Children {names or '(none)'}>"

    def have_ended(self) -> bool:
        """Return whether all children have ended, and no more can be added."""
        return self._have_ended

    async def settled(self) -> None:
        """Wait until a new child may begin.

        Raises:
            ActorDown: The supervisor is ending its children.
        """
        while not self.are_ending:
            if self._down.first() is None:
                self._settled.unpark()  # the next one, in case this start fails at once
                return
            if self.supervisor.is_leaving:  # it could wait here for as long as a pause
                break
            await self._settled.park()
        raise ActorDown("the supervisor is ending, so it starts no more children")

    def add(self, child: SupervisedProcess) -> None:
        """Add the youngest child."""
        self.members[child] = next(self._numbers)
        self.went_down(child)

    def remove(self, child: SupervisedProcess) -> None:
        """Remove a child that has ended for good."""
        del self.members[child]
        self._down.members.discard(child)
        self.ended(child)

    def went_down(self, child: SupervisedProcess) -> None:
        """Note that a child handles no messages until its next `init` has returned."""
        if self._strategy != "one_for_one" and child.stop_request is None:
            self._down.add(child, self.members[child])

    def stops(self, child: SupervisedProcess) -> None:
        """Note that a child was asked to stop for good, and limit its time for that."""
        child.limit(min(self._ends_at, trio.current_time() + self._shutdown))
        self._down.members.discard(child)
        self.proceed()

    def restarts_with_others(self, child: SupervisedProcess) -> bool:
        """Return whether a child has ended only because another one has crashed."""
        return child in self._to_end.members

    def crashed(self, child: SupervisedProcess) -> None:
        """Note that a child has crashed and will restart, perhaps with its siblings."""
        if self._strategy == "one_for_one":
            return
        for other in reversed(self.members):
            if other is child and self._strategy == "rest_for_one":
                break
            if other is child or other.stop_request is not None:
                continue
            if other.runs:
                self._to_end.add(other, -self.members[other])
                if self._together and not self.are_ending:
                    other.end_run_within(self._time_to_end)
            else:
                other.due = 0.0  # it begins with the others, not after its own pause
        self.proceed()

    def ended(self, child: SupervisedProcess) -> None:
        """Note that the run of a child has ended, so that no sibling waits for its end."""
        self._to_end.members.discard(child)
        self.proceed()

    def gave_up(self, child: SupervisedProcess, why: str) -> None:
        """Crash the supervisor, since a child is not restarted any more.

        Args:
            child: The child.
            why: Class and text of its last exception.
        """
        self.are_ending = True  # no child begins without this one
        self.supervisor.fail_with(ChildGaveUp(f"{child.name}: {why}"))

    def began(self, child: SupervisedProcess) -> None:
        """Note that the `init` of a child has returned."""
        self._down.members.discard(child)
        self.proceed()

    def is_turn_of(self, child: SupervisedProcess) -> bool:
        """Return whether a child that has to begin again may do so now."""
        is_next = self._down.first() in (child, None)
        return is_next and not (self.are_ending or self._to_end.members)

    def proceed(self) -> None:
        """Stop the youngest child that must restart, or let the oldest stopped one begin."""
        if self.are_ending or self.supervisor.is_leaving:
            self._settled.unpark_all()
        if self.are_ending:
            return
        if (latest := self._to_end.first()) is not None:
            latest.end_run_within(self._time_to_end)
        elif (oldest := self._down.first()) is None:
            self._settled.unpark()
        elif not oldest.runs:
            oldest.mailbox.wake()  # it checks whether it is its turn

    def _begin_ending(self) -> None:
        """Let no child begin from now on."""
        self.are_ending = True
        self._settled.unpark_all()

    async def end(self, *, restarts: bool) -> None:
        """End all children for good: together, or the latest first and one at a time.

        Args:
            restarts: Whether the supervisor is to begin again. Then each child has its
                time to end, and is cancelled after it.
        """
        self._begin_ending()
        if self._notices is not None and not restarts:  # they also wait for casts
            await self._notices.wait()
        latest_first = list(reversed(self.members))
        for group in [latest_first] if self._together else zip(latest_first):
            for child in group:
                child.request_stop()
                if restarts:
                    child.limit(trio.current_time() + self._time_to_end)
            for child in group:
                await child.request_stop().done.wait()
        self._have_ended = True

    async def hurry(self, until: float) -> None:
        """Ask all children to stop by a time, however long `end` waits for one of them.

        The supervisor first gets time to handle its messages, which may still need the
        children.
        """
        machine = self.supervisor.runtime.shutdown
        self._notices = notices = trio.Event()
        try:
            with trio.move_on_at(machine.times.children_at(trio.current_time(), until)):
                while not self.are_ending:
                    await self._settled.park()
            self._begin_ending()
            if self._together:
                for child in self.members:
                    child.request_stop()
            await machine.stop_in_order(list(reversed(self.members)), until)
        finally:
            notices.set()

    def limit(self, until: float) -> None:
        """Cancel the children that are ending for good, if they still run at `until`."""
        self._ends_at = min(self._ends_at, until)
        for child in self.members:
            if child.stop_request is not None:
                child.limit(until)
        self._settled.unpark_all()
