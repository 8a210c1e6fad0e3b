"""`ProcessLoops`: gives each simulated process an asyncio loop, when it first needs one.

Invariant: a run without asyncio gets no further task and no further checkpoint, so its
seed gives the same run as without this module. Nor does it import asyncio.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

import trio

from clusterkit.bridge.simulation import simulated_loop
from clusterkit.runtime.faults import describe

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from trio.lowlevel import Task

    from clusterkit.runtime.runtime import Runtime
    from clusterkit.testing.asyncio_loop import VirtualLoop
    from clusterkit.testing.virtual_clock import Scheduler


def _raise(error: BaseException) -> None:
    raise error


class ProcessLoops:
    """The asyncio loops of one trio run in virtual time.

    A process is a trio task with all tasks below it. What runs in no such process
    belongs to the test, which has a loop as well. `Platform(observe=loops.serve)` lets a
    node use them.

    Args:
        scheduler: Pauses processes; None if none is paused.
        on_exit: Takes what would end a real loop, such as `SystemExit`.
    """

    def __init__(
        self,
        scheduler: Scheduler | None = None,
        on_exit: Callable[[BaseException], None] = _raise,
    ) -> None:
        self._scheduler = scheduler
        self._made: dict[Task | None, VirtualLoop] = {}
        self._on_exit = on_exit
        self._names: dict[Task | None, str] = {None: "the test"}
        self._runtimes: WeakKeyDictionary[Runtime, Task | None] = WeakKeyDictionary()

    def __repr__(self) -> str:
        return f"<ProcessLoops made={len(self._made)}>"

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Let `aio.run` use the loops; close them after the block, and tell their errors.

        An error of the block gets them as notes, since they may be its cause.

        Raises:
            BaseException: One that nobody has retrieved from an asyncio task.
        """
        simulated_loop.set(self.current)
        try:
            try:
                yield
            finally:
                self.cut_all()
                for loop in list(self._made.values()):
                    with trio.CancelScope(shield=True):
                        await loop.aclose()
        except BaseException as error:
            for text in self.notes():
                error.add_note(text)
            raise
        lost = [error for loop in self._made.values() for error in loop.lost]
        if lost:
            raise BaseExceptionGroup("nobody has retrieved these errors", lost)

    def notes(self) -> list[str]:
        """Return a line for each refusal and each lost error so far, without repeats."""
        texts: list[str] = []
        for loop in self._made.values():
            texts += map(str, loop.refusals)
            texts += (
                f"nobody has retrieved this from asyncio on {loop.name}: {describe(lost)}"
                for lost in loop.lost
            )
        return list(dict.fromkeys(texts))

    def add_process(self, name: str) -> None:
        """Make the current task a process with a loop of its own."""
        self._names[trio.lowlevel.current_task()] = name

    async def end_process(self) -> None:
        """Close the loop of the current process, if it has one; see `VirtualLoop.aclose`."""
        loop = self._made.get(self._process())
        if loop is not None:
            await loop.aclose()

    def cut(self, process: Task | None) -> None:
        """End the asyncio tasks of a process that has crashed."""
        if process in self._made:
            self._made[process].cut()

    def cut_all(self) -> None:
        """End the asyncio tasks of all processes, since the test has ended."""
        for loop in self._made.values():
            loop.cut(is_crash=False)

    def pause(self, process: Task) -> None:
        """Stop running the tasks of a process, those of trio and those of asyncio."""
        assert self._scheduler is not None  # noqa: S101 - see the class
        for task in self._tasks(process):
            self._scheduler.pause(task)

    def resume(self, process: Task) -> None:
        """Run the tasks of a paused process again."""
        assert self._scheduler is not None  # noqa: S101 - see the class
        for task in self._tasks(process):
            self._scheduler.resume(task)

    def _tasks(self, process: Task) -> list[Task]:
        loop = self._made.get(process)
        return [process] if loop is None else [process, loop.task]

    def serve(self, runtime: Runtime) -> None:
        """Let a node or client use the loop of the current process."""
        self._runtimes[runtime] = process = self._process()
        runtime.make_home = partial(self._home, runtime, process)

    def current(self) -> VirtualLoop:
        """Return the loop of the current process, in which its references work.

        The test holds references of all nodes.
        """
        process = self._process()
        for runtime, owner in list(self._runtimes.items()):
            if process in (None, owner) and runtime.home is None and runtime.nursery:
                self._home(runtime, owner)
        return self._loop(process)

    def _process(self) -> Task | None:
        task: Task | None = trio.lowlevel.current_task()
        while task is not None and task not in self._names:
            # `nursery.start` moves a task, but not out of its process.
            task = task.parent_nursery and task.parent_nursery.parent_task
        return task

    def _home(self, runtime: Runtime, process: Task | None) -> Any:
        from clusterkit.aio.home import attach  # noqa: PLC0415 - imports asyncio

        nursery = runtime.nursery
        return nursery and attach(runtime, self._loop(process), nursery)

    def _loop(self, process: Task | None) -> VirtualLoop:
        from clusterkit.testing.asyncio_loop import VirtualLoop  # noqa: PLC0415 - same

        if process not in self._made:
            self._made[process] = VirtualLoop(self._names[process], self._on_exit)
        return self._made[process]
