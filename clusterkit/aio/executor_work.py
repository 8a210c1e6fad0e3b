"""Lets a try keep its slot, and a job its lock, while its work goes on in an executor.

asyncio cancels the wait for a thread or process, but not its work. `gather` and `shield` can
leave it behind, too. So a job, or the first step with a limit, wraps the loop's
`run_in_executor`, which `asyncio.to_thread` calls, too.
"""

from __future__ import annotations

from concurrent.futures import Executor, Future
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.entities.durable.tasks.steps.step_try import current_try
from clusterkit.locks.jobs.time_limit import job_futures

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Iterator

_wrapped: Final[dict[asyncio.AbstractEventLoop, _Wrapper]] = {}


@contextmanager
def executors_watched(loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Keep a loop wrapped during a block, if it takes attributes. Use this in its thread."""
    if not hasattr(loop, "__dict__"):
        yield
        return
    wrapper = _wrapped[loop] = _wrapped.get(loop) or _Wrapper(loop)
    wrapper.blocks += 1
    try:
        yield
    finally:
        wrapper.blocks -= 1
        if not wrapper.blocks:
            _wrapped.pop(loop).take_off()


class _Wrapper:
    """The wrapper of one loop, and the number of blocks that need it."""

    def __init__(self, loop: Any) -> None:
        self.blocks = 0
        self._loop, self._earlier = loop, vars(loop).get("run_in_executor")
        self._own = loop.run_in_executor = partial(run_watched, loop.run_in_executor)

    def take_off(self) -> None:
        # Another library may have put its own wrapper on top, or below.
        if self._loop.run_in_executor is self._own:
            del self._loop.run_in_executor
            if self._earlier is not None:
                self._loop.run_in_executor = self._earlier


def run_watched(
    run_in_executor: Callable[..., Any],
    executor: Executor | None,
    func: Callable[..., Any],
    *args: Any,
) -> Any:
    """Call that method of a loop, and note the work for the current try or job."""
    found = current_try()
    slot = None if found is None else found.runner.slots.get(found.name)
    if (futures := job_futures.get() if slot is None else slot.futures) is None:
        return run_in_executor(executor, func, *args)
    future: Future[Any] = Future()

    def run() -> Any:
        if not future.set_running_or_notify_cancel():
            return None
        try:
            return func(*args)
        finally:
            future.set_result(None)

    def note_end(_: object) -> None:
        if future.cancel() or future.done():
            futures.discard(future)

    if executor is None:  # the loop hides its own, which has threads
        awaited = run_in_executor(None, run)
    else:  # a process could not get `run`
        awaited = run_in_executor(recorder := _Recorder(executor), func, *args)
        future = recorder.future or future
    futures.add(future)
    awaited.add_done_callback(note_end)
    return awaited


class _Recorder(Executor):
    """Passes one function on to an executor, and keeps its future."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self.future: Future[Any] | None = None

    def submit(self, fn: Any, /, *args: Any, **kwargs: Any) -> Future[Any]:
        self.future = self._executor.submit(fn, *args, **kwargs)
        return self.future
