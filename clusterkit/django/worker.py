"""A worker: a process that runs one task at a time for its host.

The host sends `(id, host name, max_attempts)` through a pipe. The worker sends `CALLING`
before it calls the task's function, and `RETURNED` afterwards, so that the queue's timeout
covers only that call. Its last message is None, or the error that the step is to raise.
If the task cannot start or has finished, the worker sends only that last message.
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
    save_failure,
    save_start,
    save_success,
    summary_of,
)
from clusterkit.django.database import discard_open_transactions, like_a_request
from clusterkit.django.import_path import restore_import_path
from clusterkit.django.tasks_api import base, normalize_json

if TYPE_CHECKING:
    Pipe = Connection[Any, Any]

CALLING: Final = "calling"
RETURNED: Final = "returned"


def serve(pipe: Pipe) -> None:
    """Set Django up, and run tasks until the host closes the pipe."""
    _set_up_signals_and_pipe(pipe)
    restore_import_path()
    for entry in settings.DATABASES.values():
        entry.get("OPTIONS", {}).pop("pool", None)  # or each worker would fill a pool
    django.setup()
    # An ordinary exit, so that logs and error reports are sent.
    with suppress(EOFError, BrokenPipeError):
        while True:
            request = pipe.recv()
            # A new context, so that no task inherits a language or a time zone.
            pipe.send(Context().run(_run_attempt, pipe, *request))


def _set_up_signals_and_pipe(pipe: Pipe) -> None:
    """Ignore SIGTERM, and keep the pipe from the processes that a task starts."""

    def after_fork() -> None:
        # `multiprocessing` stops its children with SIGTERM.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        pipe.close()  # a child that kept it open would hide this worker's death

    # A process manager may signal all processes of a service. Unlike SIG_IGN, a handler
    # is not passed on to the programs that a task starts.
    signal.signal(signal.SIGTERM, lambda *_: None)
    os.register_at_fork(after_in_child=after_fork)
    os.set_inheritable(pipe.fileno(), False)  # noqa: FBT003


@like_a_request()
def _run_attempt(
    pipe: Pipe, id: str, host: str, max_attempts: int | None
) -> Exception | None:
    try:
        record = read_unfinished(id)
        result = None if record is None else save_start(record, host)
    except Exception as error:  # noqa: BLE001 - the step retries until a deploy has the task
        return RuntimeError(summary_of(error))
    if record is None or result is None:
        return None
    pipe.send(CALLING)
    try:
        return_value = _call(pipe, result)
    except BaseException as error:  # noqa: BLE001 - `sys.exit` fails only its task
        return save_failure(record, error, max_attempts)
    save_success(record, return_value)
    return None


def _call(pipe: Pipe, result: base.TaskResult[..., Any]) -> str:
    """Call a task's function, and return its value as JSON."""
    task = result.task
    context = [base.TaskContext(task_result=result)] if task.takes_context else []
    try:
        value = task.call(*context, *result.args, **result.kwargs)
        return json.dumps(normalize_json(value))
    finally:
        if pipe.closed:  # this is a child of `os.fork`, which must write no outcome
            os._exit(_exit_status(sys.exception()))
        pipe.send(RETURNED)
        discard_open_transactions()


def _exit_status(error: BaseException | None) -> int:
    code = error.code if isinstance(error, SystemExit) else error
    return code if isinstance(code, int) else int(code is not None)


if __name__ == "__main__":
    serve(Connection(int(sys.argv[1])))
