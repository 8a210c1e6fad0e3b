"""What the store keeps of a task's error."""

from __future__ import annotations

from typing import Final

from clusterkit.actors.time_limits import raising_line
from clusterkit.runtime.faults import text_of

MAX_TYPE: Final = 100
MAX_MESSAGE: Final = 500
"""The characters that are stored of an error's class and text. They count towards the
`HEADER_BYTES` of a step's row."""

MAX_LINE: Final = 200
"""The characters that are stored of an error's file and line, from their end."""


def stored_line(error: BaseException) -> str | None:
    """Return the file and line of an error, for the note `at`."""
    return (line := raising_line(error)) and text_of(line[-MAX_LINE:])


def stored_error(error: BaseException, *, is_secret: bool) -> tuple[str, str]:
    """Return the class and the text of an error. A secret one has no text."""
    message = "" if is_secret else text_of(error, MAX_MESSAGE)
    return text_of(type(error).__name__, MAX_TYPE), message
