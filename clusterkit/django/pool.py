"""The worker processes of one queue on a host. They start on demand, and stay when idle.

Tasks do not run in the host's own threads, because a task that holds the GIL or runs out of
memory would take the host and all its other tasks down. A worker is a fresh Python process.
Forking would be unsafe, because the host has threads.
"""

from __future__ import annotations

import asyncio
import atexit
import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from multiprocessing import Pipe
from subprocess import DEVNULL, PIPE, Popen, TimeoutExpired
from threading import Lock
from time import monotonic
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

from clusterkit.django import worker as worker_module
from clusterkit.django.attempt import save_interruption
from clusterkit.django.import_path import environment_with_import_path

if TYPE_CHECKING:
    from clusterkit.django.options import Queue

_TIME_TO_START: Final = 300
"""Seconds until a worker must call its task. That includes loading Django and the task."""

_TIME_TO_EXIT: Final = 5
"""Seconds in which a worker's error tracker can send its last reports."""

_GUARD: Final = """
import os, signal
signal.signal(signal.SIGTERM, signal.SIG_IGN)
os.read(0, 1)
os.killpg(0, signal.SIGKILL)
"""
"""The program that kills its process group once the host's end of its stdin has closed.

A thread of the worker could not do that while a task holds the GIL in C code.
"""


class Worker:
    """A worker process. It shares a process group with its guard and its own children."""

    def __init__(self) -> None:
        self.tasks_run = 0
        self.is_cancelled = False
        with ExitStack() as on_error:
            guard = [sys.executable, "-ISc", _GUARD]
            self._guard = Popen(guard, stdin=PIPE, process_group=0)  # noqa: S603
            on_error.enter_context(self._guard)  # its exit closes the guard's stdin
            self.pipe, other_end = Pipe()
            with other_end:
                descriptor = other_end.fileno()
                self.process = Popen(  # noqa: S603
                    [sys.executable, "-um", worker_module.__name__, str(descriptor)],
                    stdin=DEVNULL,
                    pass_fds=[descriptor],
                    process_group=self._guard.pid,
                    env=environment_with_import_path(),
                )
            on_error.pop_all()

    def receive(self, timeout: float | None) -> str | Exception | None:
        """Return the worker's next message.

        Raises:
            TimeoutError: No message has arrived in time.
            EOFError, OSError: The worker has died.
        """
        if not self.pipe.poll(timeout):
            raise TimeoutError
        message: str | Exception | None = self.pipe.recv()
        return message

    def stop(self, timeout: float) -> None:
        """Give the worker some seconds to exit by itself, and then kill its group."""
        self.pipe.close()
        with suppress(TimeoutExpired):
            self.process.wait(timeout)
        os.killpg(self._guard.pid, signal.SIGKILL)
        self._guard.communicate()
        self.process.kill()  # a task may have taken it out of the group
        self.process.wait()


class WorkerPool:
    """Runs the tasks of a queue. A thread of the host waits for each busy worker."""

    def __init__(self, queue: Queue) -> None:
        self.queue = queue
        self._threads = ThreadPoolExecutor(queue.limit.per_host, queue.limit.name)
        self._idle: list[Worker] = []
        self._busy: dict[str, Worker] = {}  # by the id of its task
        self._lock = Lock()  # for those two
        self._task_locks = WeakValueDictionary[str, Lock]()
        atexit.register(self._stop_idle)

    async def run(self, id: str, host: str) -> None:
        """Hand a task to a worker, and raise the error that the worker reports.

        Cancellation:
            Leaves the worker alone, since an outage of the store also cancels a step.
            The task's next try waits until that worker has finished.
        """
        task_lock = self._task_locks.setdefault(id, Lock())

        def in_thread() -> Exception | None:
            with task_lock:
                return self._hand_over(id, host)

        loop = asyncio.get_running_loop()
        if (error := await loop.run_in_executor(self._threads, in_thread)) is not None:
            raise error

    def kill(self, id: str) -> None:
        """Kill the worker of a cancelled task, if it has one."""
        with self._lock:  # or the worker could have gone on to another task
            if worker := self._busy.get(id):
                worker.is_cancelled = True
                worker.process.kill()  # its thread then kills the rest of the group

    def _hand_over(self, id: str, host: str) -> Exception | None:
        worker, has_begun = self._take(id), False
        try:
            worker.pipe.send((id, host, self.queue.max_attempts))
            answer = worker.receive(_TIME_TO_START)
            if has_begun := answer == worker_module.CALLING:
                worker.receive(self.queue.timeout)
                answer = worker.receive(None)  # it may be waiting for the database
        except (EOFError, OSError) as cause:  # a `TimeoutError` is an `OSError`
            return self._handle_lost_worker(id, cause, has_begun=has_begun)
        self._release(id)
        return answer if isinstance(answer, Exception) else None

    def _take(self, id: str) -> Worker:
        while True:
            with self._lock:
                worker = self._idle.pop() if self._idle else None
            worker = worker or Worker()
            if not worker.tasks_run or worker.process.poll() is None:
                with self._lock:
                    self._busy[id] = worker
                return worker
            worker.stop(0)  # it has died while it was idle

    def _release(self, id: str) -> None:
        with self._lock:
            worker = self._busy.pop(id)
            worker.tasks_run += 1
            is_used_up = worker.tasks_run == self.queue.tasks_per_worker
            if not is_used_up and not worker.is_cancelled:
                self._idle.append(worker)
                return
        worker.stop(_TIME_TO_EXIT)

    def _handle_lost_worker(
        self, id: str, cause: Exception, *, has_begun: bool
    ) -> Exception | None:
        """Stop a worker that has died or timed out; count an attempt if its task had begun."""
        with self._lock:
            worker = self._busy.pop(id)
        worker.stop(0 if has_begun else _TIME_TO_EXIT)
        if worker.is_cancelled:
            return None
        error: Exception
        if isinstance(cause, TimeoutError):
            seconds = self.queue.timeout if has_begun else _TIME_TO_START
            error = TimeoutError(f"the worker was killed after {seconds:g} s")
        else:
            status = worker.process.returncode
            error = ChildProcessError(f"the worker has ended with the status {status}")
        if not has_begun:  # so it uses no attempt
            return RuntimeError(f"before the task began, {error}")
        return save_interruption(id, error, self.queue.max_attempts)

    def _stop_idle(self) -> None:
        deadline = monotonic() + _TIME_TO_EXIT
        for worker in self._idle:
            worker.pipe.close()  # so that they all exit at the same time
        for worker in self._idle:
            worker.stop(deadline - monotonic())
