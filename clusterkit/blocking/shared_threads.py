"""`run_in_shared_thread`: like `trio.to_thread.run_sync`, but cheaper for many quick jobs.

To wake a thread costs more than a quick job does. So a thread that has finished a job takes
the next one. No job waits for another: before a thread begins a job, it makes sure that one
more thread is on its way for the remaining jobs.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Final

from trio import CapacityLimiter, lowlevel, to_thread

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


class _ThreadJob:
    def __init__(self, function: Callable[[], object]) -> None:
        self.function, self.task = function, lowlevel.current_task()
        self.error: BaseException | None = None


class _Threads:
    """The jobs of one trio loop. A flag is reset before its queue is read, so no job is missed."""

    def __init__(self) -> None:
        self._token = lowlevel.current_trio_token()
        self._unlimited = CapacityLimiter(inf)  # each job has passed a limiter
        self._waiting: deque[_ThreadJob] = deque()
        self._finished: deque[_ThreadJob] = deque()
        self._is_starting = self._is_reporting = False

    def add(self, job: _ThreadJob) -> None:
        self._waiting.append(job)
        self._start_thread()

    def _start_thread(self) -> None:
        if self._waiting and not self._is_starting:
            self._is_starting = True
            lowlevel.spawn_system_task(self._run_thread)

    async def _run_thread(self) -> None:
        try:
            await to_thread.run_sync(self._work, limiter=self._unlimited)
        except RuntimeError as error:  # the system has no more threads
            for job in self._take_waiting():
                job.error = error
                self._finished.append(job)
        self._report()

    def _take_waiting(self) -> Iterator[_ThreadJob]:
        self._is_starting = False
        with suppress(IndexError):  # other threads take jobs, too
            while True:
                yield self._waiting.popleft()

    def _work(self) -> None:
        for job in self._take_waiting():
            if self._waiting or self._finished:  # this job may take long
                self._report_soon()
            try:
                job.function()
            except BaseException as error:  # noqa: BLE001 - the job's task raises it
                job.error = error
            self._finished.append(job)

    def _report_soon(self) -> None:
        if not self._is_reporting:
            self._is_reporting = True
            self._token.run_sync_soon(self._report)

    def _report(self) -> None:
        """Wake the tasks of the finished jobs, and start a thread for the waiting ones."""
        self._is_reporting = False
        while self._finished:
            lowlevel.reschedule(self._finished.popleft().task)
        self._start_thread()


_threads: Final = lowlevel.RunVar[_Threads | None]("shared threads", default=None)


async def run_in_shared_thread(function: Callable[..., object], *args: Any) -> None:
    """Call a function in a thread. Only the wait for trio's default limiter can be cancelled."""
    if (threads := _threads.get()) is None:
        _threads.set(threads := _Threads())
    async with to_thread.current_default_thread_limiter():
        threads.add(job := _ThreadJob(partial(copy_context().run, function, *args)))
        await lowlevel.wait_task_rescheduled(lambda _: lowlevel.Abort.FAILED)
    if job.error is not None:
        raise job.error
