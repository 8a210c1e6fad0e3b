"""The workers of one queue on a host. They start on demand, and stay when they are idle.

The host itself imports no task, and calls no receiver. Code that holds the GIL, hangs or runs
out of memory would take the host and all its other tasks down.
"""

from __future__ import annotations

import asyncio
import atexit
import logging
from concurrent.futures import ThreadPoolExecutor
from math import inf
from threading import Lock
from time import monotonic
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

from clusterkit.django.attempt import read_unfinished, save_failure
from clusterkit.django.database import like_a_request
from clusterkit.django.protocol import Answer, AttemptRequest, Mark, SignalRequest
from clusterkit.django.worker_process import WorkerProcess
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from clusterkit.django.options import QueueOptions

logger = logging.getLogger("clusterkit.entities")

_TIME_TO_START: Final = 300
"""Seconds until a worker must call its task. That includes loading Django and the task."""

_TIME_TO_EXIT: Final = 5
"""Seconds in which a worker's error tracker can send its last reports."""


class WorkerPool:
    """Runs the tasks of a queue. A thread of the host waits for each busy worker.

    Attributes:
        running: The ids of the tasks whose attempts are under way, or are being saved.
    """

    def __init__(self, queue: QueueOptions) -> None:
        self.queue = queue
        self.running: set[str] = set()
        self._threads = ThreadPoolExecutor(queue.limit.per_host, queue.limit.name)
        # Its own thread, so that the signals of a mass cancel hold no task up.
        self._announcer = ThreadPoolExecutor(1, queue.limit.name)
        self._announce_until = inf
        self._idle: list[WorkerProcess] = []
        self._busy: dict[WorkerProcess, AttemptRequest | SignalRequest] = {}
        self._lock = Lock()  # for those two
        self._task_locks = WeakValueDictionary[str, Lock]()
        atexit.register(self._stop_idle)

    async def run(self, request: AttemptRequest) -> Answer:
        """Hand a task to a worker, and return the worker's answer.

        Cancellation:
            Leaves the worker alone, since an outage of the store also cancels a step.
            The task's next try waits until that worker has finished.
        """
        task_lock = self._task_locks.setdefault(request.id, Lock())

        def in_thread() -> Answer:
            with task_lock:
                self.running.add(request.id)
                try:
                    return self._hand_over(request)
                finally:
                    self.running.remove(request.id)

        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._threads, in_thread)

    def cancel(self, id: str, error: BaseException) -> None:
        """Fail a task, and kill its worker if it has one. This waits for the database."""
        self._fail(id, error, 1)  # first, so that no further attempt can begin
        with self._lock:  # or the worker could have gone on to another task
            for worker, request in self._busy.items():
                if isinstance(request, AttemptRequest) and request.id == id:
                    worker.is_cancelled = True
                    worker.process.kill()  # its thread then kills the rest of the group

    def close(self) -> None:
        """Give the waiting signals a few more seconds, since the host's exit awaits them."""
        self._announce_until = monotonic() + _TIME_TO_EXIT

    def _hand_over(self, request: AttemptRequest | SignalRequest) -> Answer:
        worker, has_begun = self._take(request), False
        timeout: float | None = _TIME_TO_START
        try:
            worker.pipe.send(request)
            while isinstance(answer := worker.receive(timeout), Mark):
                has_begun = True
                timeout = self.queue.timeout if answer is Mark.CALLING else None
        except (EOFError, OSError) as cause:  # a `TimeoutError` is an `OSError`
            has_timed_out = isinstance(cause, TimeoutError)
        else:
            self._release(worker)
            return answer
        with self._lock:
            del self._busy[worker]
        worker.stop(0 if has_begun else _TIME_TO_EXIT)
        if worker.is_cancelled:
            return None
        status = worker.process.returncode
        error = (
            TimeoutError(f"the worker was killed after {timeout:g} s")
            if has_timed_out
            else ChildProcessError(f"the worker has ended with the status {status}")
        )
        if isinstance(request, SignalRequest):
            return error
        if not has_begun:  # so it uses no attempt
            return RuntimeError(f"before the task began, {error}")
        if (failure := self._fail(request.id, error, request.max_attempts)) is None:
            _log_lost_signal(request.id, error)  # the task itself had finished
        return failure

    @like_a_request()
    def _fail(self, id: str, error: BaseException, max_attempts: int | None) -> Answer:
        """Save a failure that no worker can save, and let a worker send its signal."""
        if (record := read_unfinished(id)) is None:
            return None
        answer = save_failure(record, error, max_attempts)
        if record.finished_at is not None:
            self._announcer.submit(self._announce, SignalRequest(record, error))
        return answer

    def _announce(self, request: SignalRequest) -> None:
        answer: object = "the host has stopped"
        try:
            if monotonic() < self._announce_until:
                answer = self._hand_over(request)
        except Exception as error:  # noqa: BLE001 - nobody awaits this thread
            answer = error
        if answer is not None:
            _log_lost_signal(request.record.id, answer)

    def _take(self, request: AttemptRequest | SignalRequest) -> WorkerProcess:
        while True:
            with self._lock:
                worker = self._idle.pop() if self._idle else None
            worker = worker or WorkerProcess()
            if not worker.tasks_run or worker.process.poll() is None:
                with self._lock:
                    self._busy[worker] = request
                return worker
            worker.stop(0)  # it has died while it was idle

    def _release(self, worker: WorkerProcess) -> None:
        with self._lock:
            del self._busy[worker]
            worker.tasks_run += 1
            is_used_up = worker.tasks_run == self.queue.tasks_per_worker
            if not is_used_up and not worker.is_cancelled:
                self._idle.append(worker)
                return
        worker.stop(_TIME_TO_EXIT)

    def _stop_idle(self) -> None:
        deadline = monotonic() + _TIME_TO_EXIT
        for worker in self._idle:
            worker.pipe.close()  # so that they all exit at the same time
        for worker in self._idle:
            worker.stop(deadline - monotonic())


def _log_lost_signal(id: object, why: object) -> None:
    log(logger, logging.WARNING, "task_signal_skipped", id=id, error=str(why))
