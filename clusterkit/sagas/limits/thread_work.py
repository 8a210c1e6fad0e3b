"""Tracks the threads that a try starts, since they may outlive the try.

This applies to a try with a slot or a timeout, and to one whose `EndPolicy` asks for it.

trio waits for a thread, unless the thread is started with `abandon_on_cancel`. To track those
threads, the first such try wraps trio's function that starts threads.
`aio/executor_work.py` does the same job for asyncio.
"""

from __future__ import annotations

from concurrent.futures import Future
from functools import partial
from typing import TYPE_CHECKING, Any

from trio.lowlevel import current_task

from clusterkit.sagas.steps.step_try import current_try

if TYPE_CHECKING:
    from collections.abc import Callable


def try_futures(default: set[Future[Any]] | None = None) -> set[Future[Any]] | None:
    """Return the futures of the current try's threads and executor jobs, if they are tracked."""
    found = current_try()
    return found.runner.threads.work.get(found.name, default) if found else default


def run_as(future: Future[Any], function: Callable[..., Any], *args: Any) -> Any:
    """Call a function unless `future` is cancelled, and complete that future afterwards."""
    if not future.set_running_or_notify_cancel():
        return None
    try:
        return function(*args)
    finally:
        future.set_result(None)


def start_tracked_thread(
    start_thread: Callable[..., None], function: Callable[[], Any], *rest: Any
) -> None:
    """Start a thread of trio, and record the thread for the current try."""
    if (futures := try_futures()) is None or not _runs_below_try():
        start_thread(function, *rest)
        return
    start_thread(partial(run_as, future := Future[Any](), function), *rest)
    futures.add(future)
    future.add_done_callback(futures.discard)


def _runs_below_try() -> bool:
    """Return whether the current trio task is the try's task, or a descendant of it.

    The context variable is not enough: the node's own tasks inherit it if a try starts them.
    """
    found, task = current_try(), current_task()
    top = found and found.runner.tries.branches.get(found.name)
    while task is not top and task.parent_nursery is not None:
        task = task.parent_nursery.parent_task
    return task is top
