"""Makes asyncio's sets come out in the same order in each run.

A set orders tasks, futures and coroutines by their addresses. That would decide which
task of a `TaskGroup` is cancelled first, and which coroutine `as_completed` starts first.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - simulates it
import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator


class CountedFuture(asyncio.Future[Any]):
    """A future whose hash is its number in its loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, number: int) -> None:
        self._number = number
        super().__init__(loop=loop)

    def __hash__(self) -> int:
        return self._number


class CountedTask(asyncio.Task[Any]):
    """A task of a `VirtualLoop`, whose hash and default name are its number there."""

    def __init__(
        self, coro: Any, loop: asyncio.AbstractEventLoop, number: int, **options: Any
    ) -> None:
        self._number = number
        if options.get("name") is None:
            options["name"] = f"Task-{number}"
        super().__init__(coro, loop=loop, **options)

    def __hash__(self) -> int:
        return self._number

    def cancel(self, msg: Any = None) -> bool:
        """Cancel the task. If trio or anyio cancels several, the oldest wakes first.

        Both walk through sets of their cancel scopes for that.
        """
        loop: Any = self.get_loop()
        caller = sys._getframe(1).f_globals.get("__name__", "")  # noqa: SLF001
        is_in_pass = asyncio._get_running_loop() is loop  # noqa: SLF001
        if is_in_pass and not caller.startswith("anyio."):
            return super().cancel(msg)
        with loop.in_order_of(self._number):
            return super().cancel(msg)


def number_of(task: asyncio.Task[Any]) -> tuple[int, str]:
    """Return a key that sorts tasks by age, also those that a task factory has made."""
    name = task.get_name()
    return (hash(task), "") if isinstance(task, CountedTask) else (len(name), name)


class _OrderedSet(set[Any]):
    """A set that gives its items in the order in which they were added."""

    def __init__(self, items: Iterable[Any] = ()) -> None:
        self._ranks: dict[Any, int] = {}
        for item in items:
            self.add(item)

    def add(self, item: Any) -> None:
        self._ranks.setdefault(item, len(self._ranks))
        super().add(item)

    def __iter__(self) -> Iterator[Any]:
        ranks = self._ranks
        rank: Callable[[Any], int] = lambda item: ranks.get(item, len(ranks))  # noqa: E731
        return iter(sorted(super().__iter__(), key=rank))

    def pop(self) -> Any:
        for item in self:
            self.remove(item)
            return item
        return super().pop()  # raises


@contextmanager
def ordered_sets() -> Iterator[None]:
    """Let `asyncio.wait` and `as_completed` keep the order of their arguments.

    Both call `set`, also for objects that no loop makes: coroutines, and the futures of
    `gather`.
    """
    names = vars(asyncio.tasks)
    names["set"] = _OrderedSet
    try:
        yield
    finally:
        del names["set"]
