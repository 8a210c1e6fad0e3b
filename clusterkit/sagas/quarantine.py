"""`Quarantine`: limits how many *suspects*, tasks that may have killed hosts, run at once.

When a host dies, any of its running tasks may be the cause. So a task that has seen several
hosts die becomes a suspect, and suspects are restarted a few at a time. A task loses no
attempt while it waits here. An innocent task, which merely ran on the same hosts as the
culprit, thus has a chance of an attempt apart from the culprit.

A suspect is *on trial* from the start of its attempt until it makes progress, or has run
for `TRIAL` seconds. The suspect has then *survived* its trial. At first a host admits only one
suspect at a time. Each suspect that survives raises that bound by one. The bound returns to
one when no suspect is left.

    waiting ── `admit` ──► admitted ── `begin` ──► on trial ── progress, or `TRIAL` ──► free

The rare try of held work could kill the host again, and a suspect with limited attempts could
then give up. So that try waits until each such suspect on trial has survived. The host resets
those suspects' counts of deaths, and only then tries the held work.
"""

from __future__ import annotations

from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.sagas.waits.timers import TaskTimers

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.entities.host import EntityHost

Task = tuple[str, int]
"""The name of a task's entity, and the id of its record."""

TRIAL: Final = 600.0
"""Seconds after which a running task that may have killed hosts stops counting against the
quarantine's bound, even if the task has made no progress."""


class Suspect(Enum):
    """What happens to a task that may have killed hosts, if more hosts die while running it."""

    # At worst the task is suspended (held), and keeps its record.
    KEPT = auto()
    # The task could use up its attempts, and never be restarted. So while the quarantine is
    # testing this task, the host delays automatic retries of work that was suspended for
    # killing hosts.
    AT_RISK = auto()


class Quarantine:
    """Decides which *suspects*, tasks that may have killed hosts, may ask `TaskRoom` to run.

    Args:
        on_admit: Called with each suspect when it is admitted.

    Attributes:
        at_risk: The admitted suspects that could use up their attempts if this host dies. A
            suspect stays in this set even after it has run for `TRIAL` seconds.
    """

    def __init__(self, host: EntityHost, on_admit: Callable[[str, int], None]) -> None:
        self.at_risk: set[Task] = set()
        self._on_admit = on_admit
        self._timers = TaskTimers(host)
        self._bound = 1
        self._admitted: dict[Task, bool] = {}  # whether the task's attempt has begun
        self._waiting: dict[Task, Suspect] = {}

    def __repr__(self) -> str:
        return f"<Quarantine {len(self._admitted)} of {self._bound}>"

    def blocks(self, task: Task) -> bool:
        """Return whether a task waits to be admitted."""
        return task in self._waiting

    def is_on_trial(self, task: Task) -> bool:
        """Return whether a task is admitted, and has neither progressed nor run for `TRIAL`."""
        return task in self._admitted

    def ask(self, task: Task, suspect: Suspect) -> None:
        """Put a task that may have killed hosts on the waiting list, unless it is admitted."""
        if task not in self._admitted:
            self._waiting[task] = suspect
            self._admit_next()

    def begin(self, task: Task) -> None:
        """Record that an admitted task begins its attempt, and start its `TRIAL` timer."""
        self._admitted[task] = True
        self._timers.start(task, TRIAL, partial(self._end_trial, task))

    def leave(self, task: Task, *, has_progressed: bool = False) -> None:
        """Remove a task that is no longer suspected of killing hosts, or has no attempt here."""
        self._waiting.pop(task, None)
        self.at_risk.discard(task)
        self._end_trial(task, has_survived=has_progressed)

    def withdraw(self, task: Task) -> None:
        """Remove a task from the quarantine, unless the task has begun its attempt."""
        if task in self._waiting or self._admitted.get(task) is False:
            self.leave(task)

    def forget_trials(self, name: str) -> None:
        """Remove the tasks of a stopping entity, if they have begun their attempts."""
        for task in [t for t in (*self._admitted, *self.at_risk) if t[0] == name]:
            if self._admitted.get(task, True):
                self.leave(task)

    def _end_trial(self, task: Task, *, has_survived: bool = True) -> None:
        if self._admitted.pop(task, False):
            self._timers.cancel(task)
            self._bound += has_survived
        self._admit_next()

    def _admit_next(self) -> None:
        while self._waiting and len(self._admitted) < self._bound:
            task = next(iter(self._waiting))
            if self._waiting.pop(task) is Suspect.AT_RISK:
                self.at_risk.add(task)
            self._admitted[task] = False
            self._on_admit(*task)
        if not self._admitted:
            self._bound = 1
