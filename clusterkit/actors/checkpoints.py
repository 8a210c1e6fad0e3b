"""Shortcuts around trio's checkpoints, for what runs with every message.

A coroutine costs a quarter of a small cast, even if it never waits.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Final, NoReturn

from trio.lowlevel import Task, cancel_shielded_checkpoint, reschedule

RUNNING: Final[Any] = getattr(
    sys.modules.get("trio._core._run"), "GLOBAL_RUN_CONTEXT", None
)
"""trio's private record of the `task` and the `runner` of the current thread. The public
ways to what it knows take a third of a cast's time. Code that reads it must take an
`AttributeError` for "not known", so that another release of trio is slower, but right."""


class Run:
    """The `trio.run` in which it was created.

    Attributes:
        runner: trio's object for it; None if that is not known, or in a forked child.
        reschedule: trio's function, for tasks of this run only. It checks no thread.
    """

    __slots__ = ("reschedule", "runner")

    def __init__(self) -> None:
        self.runner: object = getattr(RUNNING, "runner", None)
        self.reschedule: Callable[[Task, Any], None] = getattr(
            self.runner, "reschedule", reschedule
        )

    def ready_task(self) -> Task | None:
        """Return the current task, if it is known to be of this run and not cancelled.

        Such a task may send without a checkpoint, and without a check of its thread.
        """
        try:
            task: Task = RUNNING.task
            if (
                task._runner is not self.runner  # noqa: SLF001
                or task._cancel_status.effectively_cancelled  # noqa: SLF001
            ):
                return None
        except AttributeError:
            return None
        return task


def _exhausted() -> Iterator[None]:
    generator = (None for _ in range(0))
    next(generator, None)
    return generator


class _Done(Coroutine[Any, Any, None]):
    """A coroutine with nothing left to do, which `await` and `start_soon` both take."""

    __slots__ = ()

    # A built-in method, so that `await` runs no Python code and makes no object.
    __await__: Any = _exhausted().__iter__

    def __repr__(self) -> str:
        return "<done>"

    def send(self, _: object, /) -> NoReturn:
        raise StopIteration

    def throw(self, kind: Any, value: Any = None, _: Any = None, /) -> NoReturn:
        raise kind if value is None else value

    def close(self) -> None:
        pass


DONE: Final[Coroutine[Any, Any, None]] = _Done()
"""What a cast returns that is queued already."""


async def give_way() -> None:
    """Let other tasks run after a cast; a cancellation would hide that it was sent."""
    await cancel_shielded_checkpoint()


# The name in Python's warning, if the program does not await it.
give_way.__qualname__ = "ActorRef.cast"
