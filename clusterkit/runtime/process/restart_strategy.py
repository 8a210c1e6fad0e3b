"""The children of a supervisor: in which order they end, and begin again.

A child that has crashed is restarted by its own task (`supervised`). That task asks here
whether it is its turn, since others may have to end or to begin before it. Whatever
changes that calls `proceed`, which lets the next child act.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

import trio

from clusterkit.errors import ActorDown, ChildGaveUp
from clusterkit.runtime.process.lifecycle import halfway_to, stop_in_turn

if TYPE_CHECKING:
    from clusterkit.actors.supervisor import Strategy
    from clusterkit.runtime.process.supervised import SupervisedProcess


class Children:
    """The children of one run of a supervisor.

    Args:
        supervisor: The process of the supervisor.
        strategy: Which of them restart when one has crashed.
        time_to_end: Seconds that a child may take to end if it is to begin again.

    Attributes:
        supervisor: As given.
        members: The children, the oldest first.
        are_ending: Whether the supervisor is ending them.
        ends_at: When children that are ending for good are cancelled.
    """

    def __init__(
        self, supervisor: SupervisedProcess, strategy: Strategy, time_to_end: float
    ) -> None:
        self.supervisor = supervisor
        self.members: list[SupervisedProcess] = []
        self.are_ending = False
        self._have_ended = False
        self.ends_at = inf
        self._strategy = strategy
        self._time_to_end = time_to_end
        self._to_end: set[SupervisedProcess] = set()
        self._to_begin: set[SupervisedProcess] = set()
        self._settled = trio.lowlevel.ParkingLot()

    def __repr__(self) -> str:
        names = " ".join(child.name for child in self.members)
        return f"<Children {names or '(none)'}>"

    def have_ended(self) -> bool:
        """Return whether all have ended, and no more can be added."""
        return self._have_ended

    async def settled(self) -> None:
        """Wait until a new child may begin.

        Raises:
            ActorDown: The supervisor is ending its children.
        """
        while not self.are_ending:
            if self._are_up(self.members):
                return
            if self.supervisor.is_leaving:  # it could wait here for as long as a pause
                break
            await self._settled.park()
        raise ActorDown("the supervisor is ending, so it starts no more children")

    def add(self, child: SupervisedProcess) -> None:
        """Add the youngest child."""
        self.members.append(child)

    def remove(self, child: SupervisedProcess) -> None:
        """Remove a child that has ended for good."""
        if child in self.members:
            self.members.remove(child)
        self._to_end.discard(child)
        self._to_begin.discard(child)
        self.proceed()

    def restarts_with_others(self, child: SupervisedProcess) -> bool:
        """Return whether a child has ended only because another one has crashed."""
        return child in self._to_end

    def crashed(self, child: SupervisedProcess) -> None:
        """Note that a child has crashed and will begin again, and others with it."""
        if self._strategy == "one_for_one" or child not in self.members:
            return
        first = 0 if self._strategy == "one_for_all" else self.members.index(child)
        self._to_begin.add(child)
        for other in self.members[first:]:
            if other is child or other.stop_request is not None:
                continue
            if other.runs:
                self._to_end.add(other)
            else:
                self._to_begin.add(other)
                other.due = 0.0  # it begins with the others, not after its own pause
        self.proceed()

    def ended(self, child: SupervisedProcess) -> None:
        """Note that a child has ended, and restarts with the one that crashed."""
        self._to_end.discard(child)
        self._to_begin.add(child)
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
        self._to_begin.discard(child)
        self.proceed()

    def is_turn_of(self, child: SupervisedProcess) -> bool:
        """Return whether a child that has to begin again may do so now."""
        older = self.members[: self.members.index(child)]
        return not (self.are_ending or self._to_end) and self._are_up(older)

    def _are_up(self, children: list[SupervisedProcess]) -> bool:
        """Return whether no child that a younger one may need is about to begin."""
        return self._strategy == "one_for_one" or all(
            child.is_up or child.stop_request is not None for child in children
        )

    def proceed(self) -> None:
        """Let the latest child end that has to, or else the oldest begin."""
        if self.are_ending:
            self._settled.unpark_all()
        elif self._to_end:
            latest = next(c for c in reversed(self.members) if c in self._to_end)
            latest.end_run_within(self._time_to_end)
        else:
            for child in self.members:
                if child in self._to_begin:
                    child.mailbox.wake()  # it checks whether it is its turn
            self._settled.unpark_all()

    def _begin_ending(self) -> None:
        """Let no child begin from now on."""
        self.are_ending = True
        self._settled.unpark_all()

    async def end(self, *, restarts: bool) -> None:
        """End all children for good, the latest first, each when the one before has.

        Args:
            restarts: Whether the supervisor is to begin again. Then each child has its
                time to end, and is cancelled after it.
        """
        self._begin_ending()
        while self.members:
            child = self.members[-1]
            request = child.request_stop()
            if restarts:
                child.limit(trio.current_time() + self._time_to_end)
            await request.done.wait()
        self._have_ended = True

    async def hurry(self, until: float) -> None:
        """Ask all children to stop by a time, however long `end` waits for one of them.

        The supervisor has the first turn, for the messages that may still need them.
        """
        with trio.move_on_at(halfway_to(until)):
            while not self.are_ending:
                await self._settled.park()
        self._begin_ending()
        await stop_in_turn(self.members[::-1], until)

    def limit(self, until: float) -> None:
        """Cancel the children that are ending for good, if they still run at a time."""
        self.ends_at = min(self.ends_at, until)
        for child in self.members:
            if child.stop_request is not None:
                child.limit(until)
        self._settled.unpark_all()
