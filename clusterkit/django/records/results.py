"""Turns a `TaskRecord` into Django's `Task` and `TaskResult`."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

from django.utils.module_loading import import_string

from clusterkit.django.tasks_api import InvalidTask, base

if TYPE_CHECKING:
    from clusterkit.django.models import TaskRecord

P = ParamSpec("P")
R = TypeVar("R")


def find_task(path: str) -> base.Task[..., Any]:
    """Import a task. Only a `Task` is returned, so a record cannot run anything else.

    Raises:
        InvalidTask: This release has no task at that path.
    """
    try:
        found = None if path.startswith("__main__.") else import_string(path)
    except ImportError as error:
        raise InvalidTask(f"this release has no task {path}: {error}") from error
    if not isinstance(found, base.Task):
        raise InvalidTask(f"{path} is not a @task in a module that a host can import")
    return found


def task_of(record: TaskRecord) -> base.Task[..., Any]:
    """Return a record's task, with the options that it was enqueued with."""
    return find_task(record.path).using(
        priority=record.priority,
        queue_name=record.queue_name,
        run_after=record.run_after,
        backend=record.backend,
    )


def result_of(record: TaskRecord, task: base.Task[P, R]) -> base.TaskResult[P, R]:
    """Return a record as the result of a task."""
    result = base.TaskResult(
        task=task,
        id=str(record.id),
        backend=record.backend,
        status=base.TaskResultStatus(record.status),
        enqueued_at=record.enqueued_at,
        started_at=record.started_at,
        last_attempted_at=record.last_attempted_at,
        finished_at=record.finished_at,
        args=json.loads(record.args),
        kwargs=json.loads(record.kwargs),
        errors=[base.TaskError(**error) for error in json.loads(record.errors)],
        worker_ids=json.loads(record.worker_ids),
    )
    # The class is frozen, and takes no return value. Django's own backends do the same.
    object.__setattr__(result, "_return_value", json.loads(record.return_value))
    return result
