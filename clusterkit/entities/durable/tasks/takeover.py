"""`Takeover`: leaves the tasks of an entity to a host that has taken them over.

In a partition each side owns the key, and each commit makes the other side stale. So a host
that has lost a race writes nothing for the tasks while the revision keeps rising.

A task may commit nothing for long. A host that takes over from such a silent rival knows
that the rival may be alive, and raises the revision regularly: a heartbeat. So each side
takes a task at most twice, and without a rival a task costs the store nothing.

Handlers that write on both sides cut every attempt. Then growing pauses limit the waste.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast as typed

import trio

from clusterkit.entities.durable.tasks.marks import open_attempts
from clusterkit.entities.durable.tasks.parts import MARKS
from clusterkit.entities.retry_pause import LONGEST_PAUSE, retry_pause
from clusterkit.errors import StoreError

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.entities.durable.host import DurableHost
    from clusterkit.entities.durable.tasks.keeper import DurableTasks
    from clusterkit.entities.kind import Kind
    from clusterkit.store.engine import Row

HEARTBEAT: Final = 3.0
SILENCE: Final = 10.0
"""Seconds between two heartbeats, and without a commit until a host takes over."""

TICK: Final = 0.4
FIRST_LOOK: Final = 0.8
"""Seconds between two looks at an entity on this host, and until the first into the store.
A rival whose handler has caused the loss takes over before that first look."""

FREE_LOSSES: Final = 2
"""Consecutive losses that cause no pause."""


class _Contest:
    """What a host knows of an entity for which it has lost a race.

    Attributes:
        abandoned: The open attempts that no host runs any more.
        is_waiting: Whether this host leaves the tasks alone.
        has_rival: Whether it has seen an attempt of another host.
        version: The revision at its last look.
        due: The time of its next look or heartbeat.
        losses: How often it has lost the tasks since they have made progress here.
        pause_end: The time before which it does not go on after the last loss.
    """

    def __init__(self) -> None:
        self.abandoned: set[Row] = set()
        self.is_waiting = self.has_rival = False
        self.version: int | None = None
        self.due = self.pause_end = 0.0
        self.losses = 0


class Takeover:
    """Decides when a host goes on with the tasks of one kind after a lost race.

    Args:
        durables: What the durable entities of the host share.
        kind: The kind.
        is_wanted: Returns whether an entity with marks has to start on this host.
    """

    def __init__(
        self, durables: DurableHost, kind: Kind, is_wanted: Callable[[str], bool]
    ) -> None:
        self._durables = durables
        self._kind = kind
        self._is_wanted = is_wanted
        self._contests: dict[str, _Contest] = {}

    def __repr__(self) -> str:
        return f"<Takeover for {len(self._contests)} of {self._kind.name}>"

    def is_waiting(self, name: str) -> bool:
        """Return whether this host must begin no attempt for an entity."""
        return name in self._contests and self._contests[name].is_waiting

    def begin(self, name: str, own: set[Row]) -> None:
        """Note that an entity was stale, which has ended its `own` attempts."""
        if (contest := self._contests.get(name)) is None:
            contest = self._contests[name] = _Contest()
            self._durables.host.runtime.spawn(self._follow, name, contest)
        if not contest.is_waiting:
            contest.is_waiting, contest.version = True, None
            contest.abandoned = own or contest.abandoned
            now, rng = trio.current_time(), self._durables.host.runtime.kernel.rng
            contest.due, contest.pause_end = now + FIRST_LOOK, now
            contest.losses += 1
            contest.has_rival |= contest.losses > 1
            if contest.losses > FREE_LOSSES:
                contest.pause_end += retry_pause(contest.losses, rng)

    def note_progress(self, name: str, age: float) -> None:
        """Forget the losses of an entity, unless its task has only written as it began."""
        if age > FIRST_LOOK and name in self._contests:
            self._contests[name].losses = 0

    def end_all(self) -> None:
        """Go on with all tasks, since a partition may have healed."""
        for name in list(self._contests):
            self._go_on(name, self._contests.pop(name))

    def _tasks(self, name: str) -> DurableTasks | None:
        activation = self._kind.activations.get(name)
        return typed("DurableTasks | None", activation and activation.tasks)

    def _go_on(self, name: str, contest: _Contest) -> None:
        contest.is_waiting, contest.due = False, 0.0
        if (tasks := self._tasks(name)) is not None:
            tasks.go_on()

    async def _follow(self, name: str, contest: _Contest) -> None:
        while self._contests.get(name) is contest:
            tasks, now = self._tasks(name), trio.current_time()
            has_work = self._is_wanted(name) or (tasks and tasks.has_marks())
            is_recent = now < contest.pause_end + LONGEST_PAUSE
            if not (
                has_work and (contest.is_waiting or contest.has_rival or is_recent)
            ):
                del self._contests[name]
            elif not contest.is_waiting:
                if tasks is not None and contest.has_rival and now >= contest.due:
                    contest.due = now + HEARTBEAT
                    tasks.heartbeat()
            elif now >= contest.pause_end and (
                (tasks is not None and tasks.has_fenced_rival())
                or (now >= contest.due and await self._is_free(name, contest))
            ):
                self._go_on(name, contest)
            await trio.sleep(TICK)

    async def _is_free(self, name: str, contest: _Contest) -> bool:
        """Return whether no other host runs the tasks. It does not run `init`, which may write."""
        try:
            loaded = await self._durables.load(self._kind.name, name.partition("/")[2])
        except StoreError:  # the rival's heartbeats may have failed, too
            contest.version, contest.due = None, trio.current_time() + FIRST_LOOK
            return False
        attempts = open_attempts(loaded.rows[MARKS])
        if loaded.version == contest.version or attempts <= contest.abandoned:
            contest.abandoned = attempts
            return True
        contest.has_rival, contest.version = True, loaded.version
        contest.due = trio.current_time() + SILENCE
        return False
