"""The messages on the pipe between a host and its worker.

The host sends a request, `AttemptRequest` or `SignalRequest`. The worker may then send some
`Mark`s, and ends with an `Answer`. It sends `CALLING` before it calls a task or the receivers
of `task_finished`, and `RETURNED` afterwards. The queue's timeout covers only those calls, and
neither an import nor a wait for the database.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from clusterkit.django.models import TaskRecord


class AttemptRequest(NamedTuple):
    """Asks for an attempt at a task. `former_host` is known to run it no longer."""

    id: str
    host: str
    former_host: str | None
    max_attempts: int | None


class SignalRequest(NamedTuple):
    """Asks for the signal `task_finished`, for a task that the host has failed."""

    record: TaskRecord
    error: BaseException


class Mark(Enum):
    """Starts or stops the clock of the queue's timeout."""

    CALLING = 1
    RETURNED = 2


class RunningOn(NamedTuple):
    """Says that the task's record shows an unfinished attempt on another host."""

    host: str


Answer: TypeAlias = RunningOn | Exception | None
"""None ends the saga's step. An error is for the step to raise."""
