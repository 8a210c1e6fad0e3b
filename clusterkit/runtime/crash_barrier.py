"""The crash barrier: which application errors only crash a handler, and which propagate.

Libraries also raise errors that are not an `Exception`: the panic of a Rust extension, or
asyncio's `CancelledError`. Such an error is a crash like any other. Only three kinds go
further than the handler: `KeyboardInterrupt`, `SystemExit`, and trio's cancellation of the
current task. Errors may come in groups, which `leaves` and `collapsed_groups` take apart.
"""

from __future__ import annotations

from contextlib import contextmanager
from math import inf
from typing import TYPE_CHECKING

import trio

from clusterkit.errors import ENDS_PROGRAM

if TYPE_CHECKING:
    from collections.abc import Iterator


def is_crash(error: BaseException) -> bool:
    """Return whether an error of application code is only a crash.

    If it is not, the caller has to raise it again. Call this in the task and the cancel
    scope in which the error was caught.
    """
    return isinstance(error, Exception) or split_crash(error)[1] is None


def split_crash(
    error: BaseException,
) -> tuple[BaseException | None, BaseException | None]:
    """Return the part of an error that is a crash, and the part that goes further.

    Only an exception group can have both. A handler that crashes while it is cancelled
    raises one.
    """
    if isinstance(error, BaseExceptionGroup):
        further, crash = error.split(_goes_further)
        return (error, None) if further is None else (crash, further)
    return (None, error) if _goes_further(error) else (error, None)


def _goes_further(error: BaseException) -> bool:
    if isinstance(error, trio.Cancelled):
        # Otherwise it is the cancellation of another task, which a library has stored
        # and raised again here.
        return trio.current_effective_deadline() == -inf
    if isinstance(error, GeneratorExit):
        # Python closes a coroutine that no event loop runs any more.
        return not trio.lowlevel.in_trio_task()
    # A `ProcessPoolExecutor` passes on what its process has raised, as after Ctrl-C.
    is_remote = type(error.__cause__).__module__ == "concurrent.futures.process"
    return isinstance(error, ENDS_PROGRAM) and not is_remote


def leaves(error: BaseException) -> list[BaseException]:
    """Return the errors in a group and its subgroups, or the error itself."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for inner in error.exceptions for leaf in leaves(inner)]
    return [error]


@contextmanager
def collapsed_groups() -> Iterator[None]:
    """Raise the only exception in a group instead of the group.

    The nursery inside `create_cluster` wraps every exception in a group. But its caller
    does not know of the nursery, and expects an exception as the block raised it.
    Cancellations that accompany a single error are dropped. Several errors stay a group.
    """
    try:
        yield
    except BaseExceptionGroup as group:
        error = _single(group)
        if error is group:
            raise
        # Without the group, whose traceback only shows the nursery.
        raise error from error.__cause__


def _single(group: BaseExceptionGroup[BaseException]) -> BaseException:
    errors = leaves(group)
    real = [leaf for leaf in errors if not isinstance(leaf, trio.Cancelled)]
    if len(real) == 1:
        return real[0]
    return group if real else errors[0]
