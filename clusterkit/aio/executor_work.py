"""Lets a try keep its slot while its work goes on in an executor.

asyncio cancels the wait for a thread or process, but not its work. `gather` and `shield` can
leave it behind, too. So the first step with a limit wraps the loop's `run_in_executor`,
which `asyncio.to_thread` calls, too.
"""

from __future__ import annotations

from concurrent.futures import Executor, Future
from typing import TYPE_CHECKING, Any

from clusterkit.entities.durable.tasks.steps.step_try import current_try

if TYPE_CHECKING:
    from collections.abc import Callable


def run_watched(
    run_in_executor: Callable[..., Any],
    executor: Executor | None,
    func: Callable[..., Any],
    *args: Any,
) -> Any:
    """Call that method of a loop, and note the work in the current try's slot."""
    found = current_try()
    if found is None or (slot := found.runner.slots.get(found.name)) is None:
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
            slot.futures.discard(future)

    if executor is None:  # the loop hides its own, which has threads
        awaited = run_in_executor(None, run)
    else:  # a process could not get `run`
        awaited = run_in_executor(recorder := _Recorder(executor), func, *args)
        future = recorder.future or future
    slot.futures.add(future)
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
