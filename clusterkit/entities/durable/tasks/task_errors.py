"""Which errors of a saga are bugs, and what the store keeps of a task's error."""

from __future__ import annotations

from clusterkit.actors.time_limits import raising_line
from clusterkit.errors import Rejected, StepFailed
from clusterkit.runtime.faults import text_of
from clusterkit.store.tasks import MAX_LINE, MAX_MESSAGE, MAX_TYPE


def is_bug(error: BaseException) -> bool:
    """Return whether an error makes a saga stuck, instead of ending it."""
    return not isinstance(error, Rejected | StepFailed)


def stored_line(error: BaseException) -> str | None:
    """Return the file and line of an error, for the note `at`."""
    return (line := raising_line(error)) and text_of(line[-MAX_LINE:])


def stored_error(error: BaseException, *, is_secret: bool) -> tuple[str, str]:
    """Return the class and the text of an error. A secret one has no text."""
    message = "" if is_secret else text_of(error, MAX_MESSAGE)
    return text_of(type(error).__name__, MAX_TYPE), message
