"""`Source`: an actor whose feeds are watched, across its runs.

Whatever needs the actor waits for a *visit*: a step in its mailbox, which is no message.
So it wakes an idle entity, but does not keep it awake. An actor that cannot run refuses
the visit as it refuses calls, and the watches end with that error.
"""

from __future__ import annotations

from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.entities.activation import Activation
from clusterkit.errors import CallError, Moved
from clusterkit.feeds.held import HeldEvents
from clusterkit.feeds.snapshot import take_snapshot
from clusterkit.runtime.process.loop import BETWEEN, INFO

if TYPE_CHECKING:
    from clusterkit.entities.stored_value import StoredValue
    from clusterkit.feeds.host import FeedHost
    from clusterkit.feeds.topic import Topic
    from clusterkit.runtime.process.process import Process

RESTART_PAUSE: Final = 0.5
"""Seconds from one wake of an entity to the next, if its run has ended in between."""


class Source:
    """Connects the feeds of one name to the run that has it.

    Args:
        host: The feeds of this node.
        name: The actor's name.

    Attributes:
        topics: Its feeds that are watched, or were until lately.
        process: The actor, from the first visit of a run until the end of that run.
        held: What that run may not send yet.
        row: The stored version that the watchers show, while the entity is idle.
    """

    __slots__ = (
        "_is_pausing",
        "_shows_start",
        "_visit",
        "_woke_at",
        "held",
        "host",
        "name",
        "process",
        "row",
        "topics",
    )

    def __init__(self, host: FeedHost, name: str) -> None:
        self.host = host
        self.name = name
        self.topics: dict[str, Topic] = {}
        self.process: Process | None = None
        self.held = HeldEvents()
        self.row: StoredValue | None = None
        self._visit: list[Any] | None = None  # while it is in the mailbox
        self._is_pausing = False
        self._shows_start = False  # whether the watchers have what each run begins with
        self._woke_at = -inf

    def __repr__(self) -> str:
        return f"<Source {self.name} {list(self.topics)}>"

    @property
    def _has_work(self) -> bool:
        return any(topic.has_work for topic in self.topics.values())

    def publish(self, process: Process, feed: str, data: bytes) -> None:
        """Send an event when its turn counts, unless a snapshot will show it."""
        topic, held = self.topics.get(feed), self.held
        if topic is None or topic.log is None or process is not self.process:
            return
        self._shows_start = False
        # No watcher could get more than a buffer holds; the rest is for the next commit.
        if held.size > 2 * self.host.budget.size * len(self.topics):
            self.start_over()
        else:
            held.add(held.outcome_for(process), partial(topic.append, data), len(data))

    def start_over(self) -> None:
        """Give all watchers a new snapshot."""
        self._shows_start = False
        self._end_epochs()
        self.summon()

    def _end_epochs(self) -> None:
        self.held.clear()
        self.row = None
        for topic in self.topics.values():
            topic.end_epoch()

    # Visits.

    def summon(self) -> None:
        """Queue a visit if one is needed; an entity wakes for it."""
        if self._visit is not None or self._is_pausing or not self._has_work:
            return
        try:
            process = self.process or self.host.wake(self.name)
        except CallError as error:
            self.refuse(error)
            return
        if self.process is None:
            self._woke_at = self.host.runtime.now()
        self._visit = [BETWEEN, partial(self._serve, process)]
        process.mailbox.put_internal(self._visit)

    async def _summon_at(self, time: float) -> None:
        await trio.sleep_until(time)
        self._is_pausing = False
        self.summon()

    def _serve(self, process: Process, *, is_start: bool = False) -> None:
        self._visit, self.process, self._is_pausing = None, process, False
        for topic in self.topics.values():
            if topic.waiting:
                self._shows_start &= is_start
                take_snapshot(process, topic)
            if (changes := topic.take_changes()) is not None:
                process.mailbox.put_first([INFO, changes])

    def refuse(self, error: BaseException, process: Process | None = None) -> None:
        """End the watches that wait for the actor; all of them if it is elsewhere."""
        visit, self._visit = self._visit, None
        if process is not None and visit is not None:
            process.mailbox.withdraw_internal(visit)  # or it would start the entity
        was_pausing, self._is_pausing = self._is_pausing, True  # as their names go
        if isinstance(error, Moved):
            self._end_epochs()
        for topic in self.topics.values():
            for cursor in list(topic.waiting):
                cursor.end(error)
            topic.take_changes()
        self._is_pausing = was_pausing

    # Runs.

    def began(self, process: Process) -> None:
        """Begin a new epoch, with a snapshot before the first message."""
        self._end_epochs()
        if self._has_work:
            self._visit = [BETWEEN, partial(self._serve, process, is_start=True)]
            process.mailbox.put_first(self._visit)

    def ended(self, process: Process, reason: str) -> None:
        """Keep the position of an entity that was idle; otherwise wake the actor again.

        Without a row its state has ended with it. So it wakes once more, for a snapshot.
        """
        is_sound = self.process is process and _is_sound(process, reason)
        self.process = self._visit = None
        if is_sound:
            self.held.release_last_turn(process)
        is_idle = is_sound and reason == "idle"
        row = process.stored_row() if isinstance(process, Activation) else None
        if is_idle and (self._shows_start or row is not None):
            self.row = row
        elif reason != "gone":
            self._end_epochs()
            self._shows_start = is_idle
        if self._has_work and not self._is_pausing:
            self._is_pausing = True
            time = -inf if reason == "moved" else self._woke_at + RESTART_PAUSE
            self.host.runtime.spawn(self._summon_at, time)


def _is_sound(process: Process, reason: str) -> bool:
    """Return whether the changes of a run that has ended count."""
    has_failed = isinstance(process, Activation) and process.has_failed_to_save()
    return not has_failed and process.crash is None and reason != "stale"
