"""Connections to the database that holds the records of the tasks, and the store."""

from __future__ import annotations

import logging
import time
from contextlib import contextmanager, suppress
from itertools import count
from typing import TYPE_CHECKING, Final, TypeVar

from django import db
from django.apps import apps
from django.core.exceptions import ImproperlyConfigured

from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from django.db.backends.base.base import BaseDatabaseWrapper

    from clusterkit.django.models import TaskRecord

T = TypeVar("T")
TABLE: Final = "clusterkit_taskrecord"
MISSING_APP: Final = "add 'clusterkit.django' to INSTALLED_APPS"

logger = logging.getLogger("clusterkit.store")


def _model() -> type[TaskRecord]:
    # Not imported, since a `@task` may load this module before Django loads the models.
    try:
        return apps.get_model("clusterkit.TaskRecord")
    except LookupError:
        raise ImproperlyConfigured(MISSING_APP) from None


def database() -> BaseDatabaseWrapper:
    """Return this thread's connection to the database of `TaskRecord`; routers apply."""
    return db.connections[db.router.db_for_write(_model())]


def records() -> db.models.QuerySet[TaskRecord]:
    """Return all records. They are read from the primary, since a replica may lag."""
    return _model().objects.using(database().alias)


@contextmanager
def like_a_request() -> Iterator[None]:
    """Close this thread's old and broken connections, as Django does around a request."""
    db.close_old_connections()
    try:
        yield
    finally:
        db.close_old_connections()


def discard_open_transactions() -> None:
    """Roll back the transactions that a task has left open.

    Otherwise the task's outcome would be written inside one, and never commit.
    """
    for connection in db.connections.all(initialized_only=True):
        if (driver := connection.connection) is None:
            continue
        # Django does not know of a `BEGIN` in raw SQL, but sqlite3 and psycopg do.
        status = getattr(getattr(driver, "info", None), "transaction_status", 0)
        if not connection.autocommit or status or getattr(driver, "in_transaction", 0):
            _discard(connection)


def retry_query(query: Callable[[], T]) -> T:
    """Repeat a query on a new connection after any database error, without a time limit."""
    failures = count()
    while True:
        try:
            return query()
        except db.Error as error:
            # The first failure is usually a connection that the server has closed.
            if (earlier := next(failures)) % 60 == 1:
                log(logger, logging.ERROR, "task_record_waits", error=str(error))
        _discard(database())
        time.sleep(min(earlier, 1))


def _discard(connection: BaseDatabaseWrapper) -> None:
    with suppress(db.Error):  # it may be broken already
        connection.close()
    # After `close` inside `atomic`, Django would refuse to connect again.
    del db.connections[connection.alias]
