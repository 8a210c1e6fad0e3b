"""`Takeover`: decides when a host resumes tasks that another host may be running.

In a network partition, a host on each side owns the entity's key. Each commit makes the
activation on the other side stale. A host whose commit is refused as stale has *lost* to
the other host, its *rival*. The loser writes nothing for the tasks as long as the entity's
revision keeps rising.

A task may commit nothing for a long time, and then the loser takes the task over. That host
knows that its silent rival may be alive. It therefore raises the revision regularly, as a
heartbeat, which keeps the rival from taking the task back. So each side takes a task at
most twice. Without a rival there is no heartbeat, and a task puts no load on the store.

If handlers commit on both sides, their commits interrupt every attempt. Growing pauses
between the attempts then limit the wasted work.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast as typed

import trio

from clusterkit.entities.failures import LONGEST_PAUSE, retry_pause
from clusterkit.errors import NewerState, StoreError
from clusterkit.sagas.task_record import is_unique, open_attempts
from clusterkit.store.tasks.loads import TASK_RECORDS

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.durable.host import DurableHost
    from clusterkit.entities.kind import HostedKind
    from clusterkit.sagas.durable_tasks import DurableTasks
    from clusterkit.store.engine import Row

HEARTBEAT: Final = 3.0
SILENCE: Final = 10.0
"""`HEARTBEAT` is the seconds between two heartbeats. A host takes the tasks over when its
rival has committed nothing for `SILENCE` seconds."""

TICK: Final = 0.4
FIRST_POLL: Final = 0.8
"""`TICK` is the seconds between two checks of an entity on this host. `FIRST_POLL` is the
seconds from a lost commit to the first poll of the store. If the commit lost to a handler
on another host, that delay lets the other host take the tasks over first."""

FREE_LOSSES: Final = 2
"""How many commits a host may lose in a row before it pauses between takeovers."""


class _Conflict:
    """What a host knows about an entity after another host's commit has made it stale.

    Attributes:
        abandoned: The open attempts that no host runs any more.
        is_waiting: Whether this host leaves the tasks alone.
        has_rival: Whether a poll has suggested that another host runs the tasks, or `losses`
            has been above one.
        is_polling: Whether a poll is in progress, waiting for the host's admission control
            or for the store.
        version: The entity's revision at this host's last poll.
        due: The time of this host's next poll or heartbeat.
        losses: How often this host has lost the tasks to another host, since the tasks last
            made progress here.
        pause_end: The time before which this host does not resume the tasks after a loss.
    """

    def __init__(self) -> None:
        self.abandoned: set[Row] = set()
        self.is_waiting = self.has_rival = self.is_polling = False
        self.version: int | None = None
        self.due = self.pause_end = 0.0
        self.losses = 0


class Takeover:
    """Decides when a host resumes the tasks of one kind after a stale commit.

    Args:
        is_wanted: Returns whether an entity with records has to start on this host.
    """

    def __init__(
        self, durables: DurableHost, kind: HostedKind, is_wanted: Callable[[str], bool]
    ) -> None:
        self._durables = durables
        self._kind = kind
        self._is_wanted = is_wanted
        self._conflicts: dict[str, _Conflict] = {}
        self._is_following = False

    def __repr__(self) -> str:
        return f"<Takeover for {len(self._conflicts)} of {self._kind.name}>"

    def is_waiting(self, name: str) -> bool:
        """Return whether this host must begin no attempt for an entity."""
        return name in self._conflicts and self._conflicts[name].is_waiting

    def has_conflict(self, name: str) -> bool:
        """Return whether another host's commit has recently made an entity stale here."""
        return name in self._conflicts

    def begin(self, name: str, own: set[Row]) -> None:
        """Record that another host has changed an entity, ending this host's attempts `own`."""
        conflict = self._conflicts.setdefault(name, _Conflict())
        if not self._is_following:
            self._is_following = True
            self._durables.host.runtime.spawn(self._follow)
        if not conflict.is_waiting:
            conflict.is_waiting, conflict.version = True, None
            conflict.abandoned = own or conflict.abandoned
            now, rng = trio.current_time(), self._durables.host.runtime.kernel.rng
            conflict.due, conflict.pause_end = now + FIRST_POLL, now
            conflict.losses += 1
            conflict.has_rival |= conflict.losses > 1
            if conflict.losses > FREE_LOSSES:
                conflict.pause_end += retry_pause(conflict.losses, rng)

    def note_progress(self, name: str, age: float) -> None:
        """Reset an entity's count of lost commits, if a run older than `FIRST_POLL` commits."""
        if age > FIRST_POLL and name in self._conflicts:
            self._conflicts[name].losses = 0

    def end_all(self) -> None:
        """Resume all tasks, since a partition may have healed."""
        for name in list(self._conflicts):
            self._end(name)

    def _end(self, name: str) -> None:
        """Forget a conflict, and take the tasks over.

        If the entity stayed on standby, the tasks that it starts later would not run either.
        """
        self._take_over(name, self._conflicts.pop(name))

    def _tasks(self, name: str) -> DurableTasks | None:
        activation = self._kind.activations.get(name)
        return typed("DurableTasks | None", activation and activation.tasks)

    def _take_over(self, name: str, conflict: _Conflict) -> None:
        conflict.is_waiting, conflict.due = False, 0.0
        if (tasks := self._tasks(name)) is not None:
            tasks.take_over()

    async def _follow(self) -> None:
        """Check all conflicts in one task. An overloaded host may have thousands."""
        while self._conflicts:
            now = trio.current_time()
            for name, conflict in list(self._conflicts.items()):
                if not conflict.is_polling:
                    self._check(name, conflict, now)
            await trio.sleep(TICK)
        self._is_following = False

    def _check(self, name: str, conflict: _Conflict, now: float) -> None:
        tasks, host = self._tasks(name), self._durables.host
        has_work = self._is_wanted(name) or (tasks and tasks.has_records())
        is_recent = now < conflict.pause_end + LONGEST_PAUSE
        if not (has_work and (conflict.is_waiting or conflict.has_rival or is_recent)):
            self._end(name)
        elif not conflict.is_waiting:
            if tasks is not None and conflict.has_rival and now >= conflict.due:
                conflict.due = now + HEARTBEAT
                tasks.heartbeat()
        elif now >= conflict.pause_end and tasks and tasks.has_fenced_rival():
            self._take_over(name, conflict)
        elif now >= max(conflict.pause_end, conflict.due):
            conflict.is_polling = True
            retries = host.admission.retries
            retries.submit(host.runtime.spawn, self._poll, name, conflict)

    async def _poll(self, name: str, conflict: _Conflict) -> None:
        is_free = conflict.is_waiting and await self._poll_is_free(name, conflict)
        conflict.is_polling = False
        if is_free and conflict.is_waiting:  # the conflict may have ended meanwhile
            self._take_over(name, conflict)

    async def _poll_is_free(self, name: str, conflict: _Conflict) -> bool:
        """Return whether no other host runs the tasks.

        This reads the rows without starting the entity, because `init` may write.
        """
        try:
            loaded = await self._durables.load(self._kind.name, name.partition("/")[2])
        except NewerState:
            # Let the entity start. That start fails too, and is logged and retried.
            return True
        except StoreError:
            # The rival's heartbeats may have failed too, so its silence proves nothing.
            conflict.version, conflict.due = None, trio.current_time() + FIRST_POLL
            return False
        attempts = open_attempts(loaded.rows[TASK_RECORDS])
        are_abandoned = attempts <= conflict.abandoned and all(map(is_unique, attempts))
        if loaded.version == conflict.version or are_abandoned:
            conflict.abandoned = attempts
            return True
        conflict.has_rival, conflict.version = True, loaded.version
        conflict.due = trio.current_time() + SILENCE
        return False
