"""`WorkerProcess`: how a host starts a worker, listens to it, and ends it."""

from __future__ import annotations

import json
import os
import select
from contextlib import suppress
from math import inf
from multiprocessing import Pipe
from subprocess import TimeoutExpired
from threading import Lock
from time import monotonic
from typing import TYPE_CHECKING, Final, cast as typed

from clusterkit.django.protocol import (
    CALLING,
    RETURNED,
    Answer,
    AttemptRequest,
    SignalRequest,
    TaskAttempt,
)
from clusterkit.processes.group import ProcessGroup

if TYPE_CHECKING:
    from collections.abc import Callable

TIME_TO_START: Final = 300
"""Seconds that a worker has from a request until it calls the task. In that time it may have to
load Django and import the task."""

_READ_MARKS_MS: Final = 30
"""How often the host reads a busy worker's *marks*, the progress reports of `protocol.py`."""


class WorkerProcess:
    """A worker process. It shares a process group with its guard and its own children.

    Attributes:
        attempt: The task that the worker has claimed for its current request.
        has_begun: Whether the worker has called the project's code for that request.
        has_returned: Whether the first such call has returned. An attempt may make a second
            call, to the receivers of `task_finished`.
    """

    def __init__(self, timeout: float | None) -> None:
        self.tasks_run = 0
        self.attempt: TaskAttempt | None = None
        self.has_begun = self.has_returned = False
        self._timeout, self._deadline = timeout or inf, inf
        self._unread, self._reading = b"", Lock()
        self.is_cancelled = False
        self.pipe, other_end = Pipe()
        self._marks, for_marks = Pipe(duplex=False)
        with other_end, for_marks:
            descriptors = other_end.fileno(), for_marks.fileno()
            self._group = ProcessGroup(["-m", "clusterkit.django.worker"], descriptors)
        self.process = self._group.process
        os.set_blocking(self._marks.fileno(), False)
        self._answers = select.poll()
        self._answers.register(self.pipe, select.POLLIN)

    def ask(
        self, request: AttemptRequest | SignalRequest, on_begin: Callable[[], None]
    ) -> Answer:
        """Send a request, and wait for its answer. `on_begin` may be called several times.

        Raises:
            TimeoutError: The worker has not begun in time, or a call has taken too long.
            EOFError, OSError: The worker has died.
        """
        self._deadline = monotonic() + TIME_TO_START
        self.pipe.send(request)
        while True:
            has_ended = self._answers.poll(_READ_MARKS_MS)
            # Read the clock before the marks. In the other order, a host that freezes in between
            # would compare a new time with an outdated deadline.
            now = monotonic()
            self.read_marks()
            if self.has_begun:
                on_begin()
            if has_ended:
                return typed("Answer", self.pipe.recv())
            if now > self._deadline:
                raise TimeoutError

    def read_marks(self) -> None:
        """Update the attributes from the worker's new marks. Any thread may call this."""
        with self._reading, suppress(BlockingIOError):
            data = self._unread + os.read(self._marks.fileno(), 1 << 16)
            *marks, self._unread = data.split(b"\n")
            for mark in marks:
                if mark == CALLING:
                    self.has_begun, self._deadline = True, monotonic() + self._timeout
                elif mark == RETURNED:
                    self.has_returned, self._deadline = True, inf
                else:
                    self.attempt = TaskAttempt(*json.loads(mark))

    def end_request(self) -> None:
        """Count the request in `tasks_run` if it has run the project's code; forget its marks."""
        self.tasks_run += self.has_begun
        self.attempt, self.has_begun, self.has_returned = None, False, False

    def stop(self, timeout: float) -> None:
        """Give the worker some seconds to exit by itself, and then kill its group."""
        self.pipe.close()
        with suppress(TimeoutExpired):
            self.process.wait(timeout)
        self._group.kill()
        self._group.wait()
        self._marks.close()
