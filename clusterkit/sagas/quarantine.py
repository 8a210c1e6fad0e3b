"""`Quarantine`: limits how many *suspects*, tasks that may have killed hosts, run at once.

A task loses no attempt while it waits here. So an innocent task, which merely ran on the
same hosts as the culprit, gets an attempt apart from the culprit. At first a host has only
one suspect *on trial*. Each suspect that survives its trial raises that bound by one. The
bound returns to one when no suspect is left.

    waiting ── `admit` ──► admitted ── `begin` ──► on trial ── progress, or `TRIAL` ──► free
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
"""Seconds after which a suspect that is still running has survived its trial."""


class Suspect(Enum):
    """What further deaths mean for a suspect."""

    KEPT = auto()  # at worst it is held, which suspends it but keeps its record
    AT_RISK = auto()  # it could give up, so no held work is tried during its trial


class Quarantine:
    """Decides which suspects may ask the `TaskRoom` for a place to run.

    Args:
        on_admit: Called with each suspect when it is admitted.

    Attributes:
        at_risk: The admitted suspects that could give up, also after their trial.
    """

    def __init__(self, host: EntityHost, on_admit: Callable[[str, int], None]) -> None:
        self.at_risk: set[Task] = set()
        self._on_admit = on_admit
        self._timers = TaskTimers(host)
        self._bound = 1
        self._admitted: dict[Task, bool] = {}  # whether its trial has begun
        self._waiting: dict[Task, Suspect] = {}

    def __repr__(self) -> str:
        return f"<Quarantine {len(self._admitted)} of {self._bound}>"

    def blocks(self, task: Task) -> bool:
        """Return whether a task waits to be admitted."""
        return task in self._waiting

    def is_on_trial(self, task: Task) -> bool:
        """Return whether a suspect is admitted, and has not survived yet."""
        return task in self._admitted

    def ask(self, task: Task, suspect: Suspect) -> None:
        """Put a suspect on the waiting list, unless it is already admitted."""
        if task not in self._admitted:
            self._waiting[task] = suspect
            self._admit_next()

    def begin(self, task: Task) -> None:
        """Note that a suspect opens its attempt."""
        self._admitted[task] = True
        self._timers.start(task, TRIAL, partial(self._end_trial, task))

    def leave(self, task: Task, *, has_progressed: bool = False) -> None:
        """Remove a task that is no longer a suspect, or that has no attempt on this host."""
        self._waiting.pop(task, None)
        self.at_risk.discard(task)
        self._end_trial(task, has_survived=has_progressed)

    def withdraw(self, task: Task) -> None:
        """Remove a suspect, unless its trial has begun."""
        if task in self._waiting or self._admitted.get(task) is False:
            self.leave(task)

    def forget_trials(self, name: str) -> None:
        """Remove the suspects of an entity that is stopping, if their trials have begun."""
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
