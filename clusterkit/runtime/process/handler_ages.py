"""How long the running handlers of an actor have been running."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.actors.time_limits import application_coroutine
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.runtime.process.process import Process


def begins_or_ends(process: Process) -> bool:
    """Return whether the actor is before the first or after the last message of a run."""
    return process.is_in_init or process.ended is not None


def handler_ages(process: Process) -> list[float]:
    """Return the age of each running handler, `init` or `terminate`, in seconds.

    Streams do not count.
    """
    began, current = [], process.current
    may_run = current[0][m.KIND] != m.OPEN if current else begins_or_ends(process)
    if may_run:
        # `current` stays set between two messages, while other actors run.
        task = (process.task_turn() or process).task
        if task is not None and application_coroutine(task) is not None:
            began.append(process.began)
    if (handlers := process.running_concurrently) is not None:
        began += (
            time
            for caller, time in handlers.began.items()
            if caller._record[m.KIND] != m.OPEN  # noqa: SLF001
        )
    now = process.runtime.stopwatch()
    return [now - time for time in began]
