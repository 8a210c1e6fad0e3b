"""A worker: a process that runs one task at a time for its host.

The host sends `(id, host name, max_attempts)` through a pipe. The worker sends `CALLING`
before it calls the task's function, and `RETURNED` afterwards, so that the queue's timeout
covers only that call. Its last message is None, or the error that the step is to raise.
"""

from __future__ import annotations

import json
import os
import signal
import sys
from contextlib import suppress
from contextvars import Context
from multiprocessing.connection import Connection
from typing import TYPE_CHECKING, Any, Final

import django
from django.conf import settings

from clusterkit.django.attempt import (
    read_unfinished,
    record_failure,
    record_start,
    record_success,
    summary_of,
)
from clusterkit.django.database import discard_open_transactions, like_a_request
from clusterkit.django.import_path import restore_import_path
from clusterkit.django.tasks_api import base, normalize_json

if TYPE_CHECKING:
    Pipe = Connection[Any, Any]

CALLING: Final = "calling"
RETURNED: Final = "returned"


def serve(host: Pipe) -> None:
    """Set Django up, and run tasks until the host closes the pipe."""
    _leave_signals_to(host)
    restore_import_path()
    for entry in settings.DATABASES.values():
        entry.get("OPTIONS", {}).pop("pool", None)  # or each worker would fill a pool
    django.setup()
    with suppress(EOFError):  # an ordinary exit, so that logs and reports are sent
        while True:
            request = host.recv()
            # A new context, so that no task inherits a language or a time zone.
            host.send(Context().run(_answer, host, *request))


def _leave_signals_to(host: Pipe) -> None:
    """Let only the host end this process, and make sure that it notices any other end."""

    def after_fork() -> None:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)  # a pool ends its children by it
        host.close()  # a child that kept the pipe would hide this process's death

    # A process manager may signal all processes of a service. Unlike SIG_IGN, a handler
    # is not passed on to the programs that a task starts.
    signal.signal(signal.SIGTERM, lambda *_: None)
    os.register_at_fork(after_in_child=after_fork)
    os.set_inheritable(host.fileno(), False)  # noqa: FBT003


def _answer(host: Pipe, id: str, name: str, most: int | None) -> Exception | None:
    with like_a_request():
        try:
            record = read_unfinished(id)
            result = None if record is None else record_start(record, name)
        except Exception as error:  # noqa: BLE001 - it waits for a deploy that mends it
            return RuntimeError(summary_of(error))
        if record is None or result is None:
            return None
        try:
            return_value = _call(host, result)
        except BaseException as error:  # noqa: BLE001 - `sys.exit` fails only its task
            return record_failure(record, error, most)
        record_success(record, return_value)
        return None


def _call(host: Pipe, result: base.TaskResult[..., Any]) -> str:
    """Call a task's function, and return its value as JSON."""
    task = result.task
    context = [base.TaskContext(task_result=result)] if task.takes_context else []
    host.send(CALLING)
    try:
        value = task.call(*context, *result.args, **result.kwargs)
        return json.dumps(normalize_json(value))
    finally:
        host.send(RETURNED)
        discard_open_transactions()


if __name__ == "__main__":
    serve(Connection(int(sys.argv[1])))
