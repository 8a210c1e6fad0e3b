"""Unwraps exception groups, so that callers get the exception that was raised."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

import trio

from clusterkit.runtime.crash_barrier import leaves

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextmanager
def collapsed_groups() -> Iterator[None]:
    """Raise the only exception in a group instead of the group.

    The nursery inside `create_cluster` wraps every exception in a group. But its caller
    does not know of the nursery, and expects an exception as the block raised it.
    Cancellations beside an error are dropped. Several errors stay a group.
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
