"""How many tries a post has, and which failures use one up."""

from __future__ import annotations

from typing import Final

from clusterkit.errors import NewerState
from clusterkit.wire.state.rename_detector import RenamedField

MAX_TRIES: Final = 12
"""Tries after which a post is set aside."""

DROPPED: Final = 1000
"""The `tries` of a child's start that an operator has dropped. Its host tells the parent."""

DEPLOY_FAILURES: Final = 4
"""After a failure that a deploy has caused, such as a renamed field, a post waits as
long as after this many tries."""


def counts_as_try(error: BaseException) -> bool:
    """Return whether an error counts against the post; those of a deploy do not."""
    return not isinstance(error, (NewerState, RenamedField))
