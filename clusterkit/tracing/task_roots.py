"""Keeps the lasting tasks of a node out of the trace that happened to start them.

A task inherits the current span. All timers of an actor that a request has started, and
all log lines of a link that it has dialled, would belong to that request for ever.
"""

from __future__ import annotations

from typing import Final

import trio
from opentelemetry import context

from clusterkit.net.kernel import Kernel
from clusterkit.runtime.runtime import Runtime

_OWNERS: Final = (Runtime.run.__code__, Kernel.run.__code__)


class _TaskRoots(trio.abc.Instrument):
    def task_spawned(self, task: trio.lowlevel.Task) -> None:
        nursery = task.parent_nursery
        owner = None if nursery is None else nursery.parent_task.coro
        if getattr(owner, "cr_code", None) in _OWNERS:
            task.context.run(context.attach, context.Context())


_INSTRUMENT: Final = _TaskRoots()


def install() -> None:
    """Let such tasks of this event loop begin without a span. It is idempotent."""
    trio.lowlevel.add_instrument(_INSTRUMENT)
