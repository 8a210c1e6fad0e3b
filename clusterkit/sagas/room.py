"""`TaskRoom`: bounds the durable tasks that work on a host.

To open an attempt, a task needs a *place*, which is one unit of the host's capacity.
Without a place the task is *queued*: its record is stored, but no attempt is open. A queued
task can be cancelled, the death of its host does not count against it, and its entity can
leave memory.

    queued ── a place is free ──► offered ── its entity opens the attempt ──► working

A task returns its place while it only waits in steps. If the task is still in memory when
the wait ends, it gets a place at once, even beyond the bounds. That is because the task may
hold a lock or a limit's slot that the working tasks need.

The bound `max_tasks` is never raised. Two further bounds apply where the host would
otherwise fail: one when the host is near `max_entities`, and one after several hosts have
died while running a task. These two bounds are raised if the queue stalls, because working
tasks may be waiting for queued tasks. Even then, some of `max_entities` stays free for
calls.

A task that is suspected of killing hosts must also be admitted by the `Quarantine`. Until
then the task counts as queued, and other tasks overtake it.
"""

from __future__ import annotations

import logging
from collections import Counter
from functools import partial
from heapq import heappop, heappush
from math import inf
from typing import TYPE_CHECKING, Final

from clusterkit.sagas.quarantine import Quarantine, Suspect

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.entities.host import EntityHost
    from clusterkit.runtime.process.timers import Timer
    from clusterkit.store.engine import Transaction

logger = logging.getLogger("clusterkit.entities")

ENTITY_SHARE: Final = 0.9
STALLED_SHARE: Final = 0.98
"""The share of `max_entities` that working tasks may keep in memory. `STALLED_SHARE`
applies once the queue has stalled. The rest is for calls to other entities."""

AFTER_DEATHS: Final = 1000
LEAST_AFTER_DEATHS: Final = 64
"""How many more tasks may begin to work, once two hosts have died while running one task.
Each further death lowers that number, down to `LEAST_AFTER_DEATHS`."""

REVIEW: Final = 60.0
"""Seconds between two reviews while tasks are queued. A review logs the queue, and may
raise a bound."""

STALLED: Final = 0.01
"""The queue has stalled if the queued tasks that began between two reviews are fewer than this
share of the working tasks. The bound that blocks the queue is then raised, unless that
bound is `max_tasks` or the quarantine."""

GROWTH: Final = 1.1
"""The factor by which each review raises the bound that was set after hosts died, since
this host has survived. If that bound has stalled the queue, it doubles instead."""

MAX_OFFERS: Final = 1000
OFFER_TIME: Final = 10.0
"""How many offers of a place may be open at once, and the seconds after which an offer
expires. An entity that misses its offer asks again."""

_REMEDIES: Final = {
    "max_tasks": "add hosts, or raise max_tasks",
    "max_entities": "add hosts, give the steps a Limit, or raise max_entities",
    "deaths": "hosts have died with these tasks; if memory ran out, lower max_entities "
    "or max_tasks",
    "quarantine": "hosts have died with these tasks, so they begin a few at a time",
}


class TaskRoom:
    """Decides which of a host's durable tasks may work, oldest first.

    A task is identified by its entity's name and its record's id. That id is also the time
    at which the task was started.

    Args:
        wake: Makes the entity of a task call `take` again.

    Attributes:
        queued: The number of queued tasks by kind.
        quarantine: Limits how many tasks that may have killed hosts run at once.
    """

    def __init__(self, host: EntityHost, wake: Callable[[str, int], None]) -> None:
        self._runtime = runtime = host.runtime
        self._wake = wake
        self.queued: Counter[str] = Counter()
        self.quarantine = Quarantine(host, self._make_eligible)
        self._queue: dict[str, set[int]] = {}
        # The heap may still contain tasks that have left the queue.
        self._heap: list[tuple[int, str]] = []
        self._places: dict[str, set[int]] = {}  # of the working and the offered tasks
        self._count = 0
        self._offers: dict[tuple[str, int], Timer] = {}
        self._is_offer_due = False
        self._max_tasks = runtime.config.max_tasks
        self._review_timer: Timer | None = None
        self._begun = 0  # tasks that have begun from the queue since the last review
        self._reset_bounds()
        host.store.database().add_clock_user(self)

    def __repr__(self) -> str:
        return f"<TaskRoom places={self._count} queued={self.queued.total()}>"

    @property
    def has_suspect_at_risk(self) -> bool:
        """Whether the quarantine is testing a task that could use up its attempts.

        Meanwhile the host delays automatic retries of work that was suspended (held) for
        killing hosts, because the host's death would count against the tested task.
        """
        return any(map(self.quarantine.is_on_trial, self.quarantine.at_risk))

    # Places.

    def take(self, name: str, task: int, suspect: Suspect | None = None) -> bool:
        """Return whether a task may open an attempt. If not, queue it, and wake it later."""
        if suspect is not None:
            self.quarantine.ask((name, task), suspect)
            if self.quarantine.blocks((name, task)):
                self._release_place(name, task)
                self._enqueue(name, task)
                return False
        elif self._queue and self.quarantine.blocks((name, task)):
            # The task is no longer suspected of killing hosts, because a child's outcome
            # has counted as progress.
            self.release(name, task)
        if task in self._places.get(name, ()):
            if self._end_offer(name, task):
                self._begun += 1
        elif not self._heap and not self._reached_bound(name):
            self.occupy(name, task)
        else:
            if self._enqueue(name, task):
                self._make_eligible(name, task)
            return False
        if suspect is not None:
            self.quarantine.begin((name, task))
        return True

    def occupy(self, name: str, task: int) -> None:
        """Give a task a place (one unit of the host's capacity), even beyond the bounds."""
        places = self._places.setdefault(name, set())
        self._count += task not in places
        places.add(task)

    def release(self, name: str, task: int) -> None:
        """Take a task's place back, or remove the task from the queue."""
        self._release_place(name, task)
        if self._queue:
            self._unqueue(name, task)
        self.quarantine.withdraw((name, task))

    def _release_place(self, name: str, task: int) -> None:
        if _discard(self._places, name, task):
            self._count -= 1
        if self._offers:
            self._end_offer(name, task)
        if self._heap:
            self._offer_soon()

    def release_entity(self, name: str, *, keep_queued: bool = False) -> None:
        """Release all tasks of an entity."""
        queued = () if keep_queued else self._queue.get(name, ())
        for task in (*queued, *self._places.get(name, ())):
            self.release(name, task)
        self.quarantine.forget_trials(name)

    def _reached_bound(self, name: str) -> str:
        """Return the name of the bound that blocks a task of this entity; "" if none does."""
        if self._count >= self._max_tasks:
            return "max_tasks"
        if self._count >= self._max_after_deaths:
            return "deaths"
        is_full = len(self._places) >= self._max_entities and name not in self._places
        return "max_entities" if is_full else ""

    # The queue.

    def is_queued(self, name: str, task: int) -> bool:
        """Return whether a task is waiting to be offered a place."""
        return task in self._queue.get(name, ())

    def is_offered(self, name: str, task: int) -> bool:
        """Return whether a task has been offered a place, and has not taken it yet."""
        return (name, task) in self._offers

    def offered_to(self, name: str) -> list[int]:
        """Return the tasks of an entity that have been offered a place."""
        return [t for t in self._places.get(name, ()) if self.is_offered(name, t)]

    def queued_entities(self) -> list[str]:
        """Return the names of the entities that have queued tasks."""
        return list(self._queue)

    def _enqueue(self, name: str, task: int) -> bool:
        """Count a task as queued; return False if the task was already queued."""
        if self.is_queued(name, task):
            return False
        if not self._queue:
            self._review_later()
        self._queue.setdefault(name, set()).add(task)
        self.queued[name.partition("/")[0]] += 1
        return True

    def _make_eligible(self, name: str, task: int) -> None:
        """Make a queued task eligible for the offer of a place."""
        if self.is_queued(name, task):
            heappush(self._heap, (task, name))
            self._offer_soon()

    def _unqueue(self, name: str, task: int) -> None:
        if _discard(self._queue, name, task):
            self.queued[name.partition("/")[0]] -= 1
            if not self._queue:
                self._heap.clear()

    def _oldest(self) -> tuple[str, int] | None:
        """Return the queued task that is next; None if all queued tasks are in quarantine."""
        while self._heap:
            task, name = self._heap[0]
            if self.is_queued(name, task) and not self.quarantine.blocks((name, task)):
                return name, task
            heappop(self._heap)
        return None

    def _offer_soon(self) -> None:
        if self._heap and not self._is_offer_due:
            self._is_offer_due = True
            self._runtime.timers.call_after(0, self._offer)

    def _offer(self) -> None:
        """Offer the free places to queued tasks.

        A host that is shutting down offers none, and leaves its queue to the next host.
        """
        self._is_offer_due, runtime = False, self._runtime
        while len(self._offers) < MAX_OFFERS and runtime.ending is None:
            if (oldest := self._oldest()) is None or self._reached_bound(oldest[0]):
                return
            self._unqueue(*oldest)
            self.occupy(*oldest)
            lapse = partial(self.release, *oldest)
            self._offers[oldest] = runtime.timers.call_after(OFFER_TIME, lapse)
            self._wake(*oldest)

    def _end_offer(self, name: str, task: int) -> bool:
        if (timer := self._offers.pop((name, task), None)) is not None:
            timer.cancel()
            self._offer_soon()
        return timer is not None

    def until_due(self, transaction: Transaction) -> float:
        """Return 0 while a queued task is about to begin; see `ClockUser`."""
        return 0.0 if self._offers or self._is_offer_due else inf

    def clock_skipped(self, seconds: float) -> None:
        """Do nothing, since no place depends on the store's clock."""

    # The bounds that can be raised.

    def _reset_bounds(self) -> None:
        self._max_entities = ENTITY_SHARE * self._runtime.config.max_entities
        self._max_after_deaths: float = inf
        self._deaths = 1

    def lower_bound_after_deaths(self, deaths: int) -> None:
        """Let fewer tasks work at once, after several hosts have died while running one task.

        Those hosts may have run out of memory.
        """
        if deaths > self._deaths:
            more = max(AFTER_DEATHS // 4 ** (deaths - 2), LEAST_AFTER_DEATHS)
            self._deaths = deaths
            self._max_after_deaths = min(self._max_after_deaths, self._count + more)
            self._review_later()

    def _review_later(self) -> None:
        if self._review_timer is not None:
            self._review_timer.cancel()
        self._begun = 0
        self._review_timer = self._runtime.timers.call_after(REVIEW, self._review)

    def _review(self) -> None:
        """Log that tasks are still queued, and let more tasks work at once.

        The cap that was set after deaths of hosts grows at each review. The share of
        `max_entities` that tasks may fill grows only if it has stalled the queue. If no
        task is queued, both bounds are reset instead.
        """
        if not self._queue:
            self._reset_bounds()
            return
        # Rebuild the heap if most of its tasks have been cancelled or have moved.
        if len(self._heap) > 2 * self.queued.total():
            self._heap = sorted((t, n) for n, ids in self._queue.items() for t in ids)
        oldest = self._oldest()
        if bound := self._reached_bound(oldest[0]) if oldest else "quarantine":
            fields = {
                "queued": self.queued.total(),
                "working": self._count,
                "begun": self._begun,
                "bound": bound,
                "remedy": _REMEDIES[bound],
            }
            log = self._runtime.throttled_log.log
            log(logger, logging.WARNING, "tasks_queued", (), fields)
        is_stalled = self._begun < STALLED * self._count
        self._max_after_deaths *= 2 if is_stalled and bound == "deaths" else GROWTH
        if is_stalled and bound == "max_entities":
            self._max_entities = STALLED_SHARE * self._runtime.config.max_entities
        self._review_later()
        self._offer_soon()


def _discard(tasks: dict[str, set[int]], name: str, task: int) -> bool:
    """Remove a task from its entity's set in `tasks`; return whether the set had the task."""
    if task not in (ids := tasks.get(name, set())):
        return False
    ids.remove(task)
    if not ids:
        del tasks[name]
    return True
