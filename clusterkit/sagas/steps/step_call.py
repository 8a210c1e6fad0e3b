"""Checks the arguments of `TaskRun.step`."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final

from clusterkit.actors.limits import Limit, marking_errors
from clusterkit.actors.ref import with_answer_type
from clusterkit.errors import ConfigError
from clusterkit.errors.refused_input import out_of_range
from clusterkit.names import check_seconds

if TYPE_CHECKING:
    from clusterkit.actors.tasks.step_backend import StepCall

MAX_PRIORITY: Final = 3


def checked(call: StepCall) -> StepCall:
    """Validate and normalize the options of a step; raise `ConfigError` if one is not valid."""
    tries, fails_on = call.tries, call.fails_on
    if tries is not None and (type(tries) is not int or tries < 1):
        raise ConfigError(f"tries must be 1 or more, or None, not {tries!r:.100}")
    if fails_on is not None and not all(
        isinstance(one, type) and issubclass(one, Exception)
        for one in (fails_on if isinstance(fails_on, tuple) else (fails_on,))
    ):
        raise ConfigError(
            f"fails_on must be a class of errors or a tuple of them, not {fails_on!r:.100}"
        )
    if call.limit is not None or call.priority != 0:
        _check_limit(call.limit, call.priority)
    if call.timeout is not None:
        seconds = check_seconds(call.timeout, "timeout")
        call = call._replace(timeout=seconds if seconds < inf else None)
    function = with_answer_type(call.function, call.args)
    return call if function is call.function else call._replace(function=function)


@marking_errors()
def _check_limit(limit: object, priority: object) -> None:
    if not (isinstance(priority, int) and 0 <= priority <= MAX_PRIORITY):
        raise out_of_range(
            f"priority must be a whole number from 0 to {MAX_PRIORITY}, not {priority!r:.100}",
            priority,
        )
    if limit is None:
        raise ConfigError("a priority orders the steps of a limit; give limit=, too")
    if not isinstance(limit, Limit):
        raise ConfigError(
            f"limit must be a Limit or None, not {limit!r:.100}; write "
            'Limit("name", concurrency=5)'
        )
