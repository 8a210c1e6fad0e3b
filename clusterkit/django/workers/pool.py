"""The workers of one queue on a host. They start on demand, and stay when they are idle.

The host itself imports no task, and calls no signal receiver. If such code held the GIL, hung or
ran out of memory there, it would take down the host and all its other tasks.
"""

from __future__ import annotations

import asyncio
import atexit
import logging
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from math import inf
from threading import Lock
from time import monotonic
from typing import TYPE_CHECKING, Final

from clusterkit.django.attempt import (
    read_unfinished,
    save_cancel,
    save_failure,
    save_miss,
)
from clusterkit.django.database import retry_query
from clusterkit.django.options import QueueOptions, read_queues
from clusterkit.django.protocol import (
    Answer,
    AttemptRequest,
    Outcome,
    SignalRequest,
    TaskAttempt,
)
from clusterkit.django.records.table import claim_next, read_claimed
from clusterkit.django.workers.worker_process import TIME_TO_START, WorkerProcess
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable

logger = logging.getLogger("clusterkit.entities")

_TIME_TO_EXIT: Final = 5
"""Seconds that a worker gets to exit, so that a tool such as Sentry can send its last reports."""


@cache
def pools() -> dict[str, WorkerPool]:
    """Return the pools of this process, by the full names of their queues, as `tasks.mail`."""
    return {kind: WorkerPool(queue) for kind, queue in read_queues().items()}


class WorkerPool:
    """Runs the tasks of a queue. A thread of the host waits for each busy worker."""

    def __init__(self, queue: QueueOptions) -> None:
        self.queue = queue
        # Has workers send `task_finished` for the tasks that the host has failed. It is a separate
        # thread, so that the many signals of a mass cancel delay no task.
        self._announcer = ThreadPoolExecutor(1, queue.limit.name)
        self._announce_until = inf
        self._idle: list[WorkerProcess] = []
        self._busy: set[WorkerProcess] = set()
        self._lock = Lock()  # guards `_idle` and `_busy`
        atexit.register(self._stop_idle)

    def run_next(self, claim: str, on_begin: Callable[[], None]) -> Outcome | None:
        """Have a worker claim and run the queue's next task; return the stored outcome, if any."""
        request = AttemptRequest(self.queue.name, claim, self.queue.max_attempts)
        answer = self._hand_over(request, on_begin)
        return answer if isinstance(answer, Outcome) else None

    def count_claimed(self) -> int:
        """Count the tasks that workers have claimed, and whose outcomes they have yet to report."""
        with self._lock:
            return sum(w.attempt is not None for w in self._read_busy())

    def attempts(self) -> list[TaskAttempt]:
        """Return the attempts whose functions have not returned."""
        with self._lock:
            return [
                w.attempt for w in self._read_busy() if w.attempt and not w.has_returned
            ]

    def cancel(self, id: str, error: BaseException | None = None) -> bool:
        """Fail a task, whichever host runs it; return False if it has finished or was deleted.

        If the database is down, this blocks until the database is back.
        """
        error = error or asyncio.CancelledError("the task was cancelled")
        if (record := read_unfinished(id)) is None or not save_cancel(record, error):
            return False
        for attempt in self.attempts():
            if attempt.id == id:
                self.kill(attempt)
        self._announcer.submit(self._announce, SignalRequest(record, error))
        return True

    def kill(self, attempt: TaskAttempt) -> None:
        """Kill the worker of an attempt, unless its function has returned. Nothing is stored."""
        # Without the lock, the worker could go on to another task between the check and the kill.
        with self._lock:
            for worker in self._read_busy():
                if worker.attempt is attempt and not worker.has_returned:
                    worker.is_cancelled = True
                    worker.process.kill()  # `_hand_over` then kills its process group

    def close(self) -> None:
        """Skip the `task_finished` signals that are still queued a few seconds from now.

        The host cannot exit until each queued signal has been sent or skipped.
        """
        self._announce_until = monotonic() + _TIME_TO_EXIT

    def _read_busy(self) -> set[WorkerProcess]:
        for worker in self._busy:
            worker.read_marks()
        return self._busy

    def _hand_over(
        self,
        request: AttemptRequest | SignalRequest,
        on_begin: Callable[[], None] = lambda: None,
    ) -> Answer:
        worker = self._take()
        try:
            answer = worker.ask(request, on_begin)
        except (EOFError, OSError) as cause:  # a `TimeoutError` is an `OSError`
            has_timed_out = isinstance(cause, TimeoutError)
        else:
            self._release(worker)
            return answer
        with self._lock:
            self._busy.remove(worker)
        worker.stop(0 if worker.has_begun else _TIME_TO_EXIT)
        if worker.is_cancelled:
            return None
        status = worker.process.returncode
        timeout = self.queue.timeout if worker.has_begun else TIME_TO_START
        error = (
            TimeoutError(f"the worker was killed after {timeout:g} s")
            if has_timed_out
            else ChildProcessError(f"the worker has ended with the status {status}")
        )
        if isinstance(request, SignalRequest):
            return error
        if worker.has_begun and worker.attempt:
            return self._fail(worker.attempt, error)
        return self._miss(request.claim, error)

    def _miss(self, claim: str, error: OSError) -> Outcome | None:
        """Store a *miss*: the worker has ended before its task began, which uses no attempt.

        If the worker had not claimed a task yet, store the error on the queue's next task, so
        that operators see the error.
        """
        record = retry_query(lambda: read_claimed(claim))
        if record := record or claim_next(self.queue.name, claim):
            return save_miss(record, RuntimeError(f"before the task began, {error}"))
        return None

    def _fail(self, attempt: TaskAttempt, error: OSError) -> Outcome | None:
        """Store the failure of an attempt whose worker has died or timed out.

        If the task is now `FAILED`, have another worker send `task_finished`.
        """
        if (record := read_unfinished(attempt.id, claim=attempt.claim)) is None:
            # Usually the worker had stored the outcome, and ended while it sent `task_finished`.
            _log_lost_signal(attempt.id, error)
            return None
        answer = save_failure(record, error, self.queue.max_attempts)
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

    def _take(self) -> WorkerProcess:
        while True:
            with self._lock:
                worker = self._idle.pop() if self._idle else None
            if worker is None or worker.process.poll() is None:
                worker = worker or WorkerProcess(self.queue.timeout)
                with self._lock:
                    self._busy.add(worker)
                return worker
            worker.stop(0)  # it has died while it was idle

    def _release(self, worker: WorkerProcess) -> None:
        with self._lock:
            self._busy.remove(worker)
            worker.end_request()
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
