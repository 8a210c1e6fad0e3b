"""The database that holds the records and the store, and the care of its connections."""

from __future__ import annotations

import logging
import time
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar
from urllib.parse import quote, urlencode

from django import db
from django.apps import apps
from django.core.exceptions import ImproperlyConfigured

from clusterkit.errors import ConfigError
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from django.db.backends.base.base import BaseDatabaseWrapper

    from clusterkit.django.models import TaskRecord

T = TypeVar("T")
MISSING_APP: Final = "add 'clusterkit.django' to INSTALLED_APPS"

logger = logging.getLogger("clusterkit.store")


def _model() -> type[TaskRecord]:
    # Not imported, since a `@task` may load this module before Django loads the models.
    try:
        return apps.get_model("clusterkit.TaskRecord")
    except LookupError:
        raise ImproperlyConfigured(MISSING_APP) from None


def database() -> BaseDatabaseWrapper:
    """Return this thread's connection to that database. A router may choose it."""
    return db.connections[db.router.db_for_write(_model())]


def records() -> db.models.QuerySet[TaskRecord]:
    """Return all records. They are read from the primary, since a replica may lag."""
    return _model().objects.using(database().alias)


def store_url() -> str:
    """Return the setting `store` for a node on that database.

    Raises:
        ConfigError: It is SQLite, but no ordinary file.
    """
    connection: Any = database()
    if connection.vendor == "sqlite":
        name = str(connection.settings_dict["NAME"])
        if name == ":memory:" or name.startswith("file:"):
            raise ConfigError(f"a host needs the path of a SQLite file, not {name!r}")
        return str(Path(name).resolve())
    given = {
        name: value
        for name, value in connection.get_connection_params().items()
        if isinstance(value, str | int | Path)  # the others are objects of the driver
        and name not in {"prepare_threshold", "client_encoding"}  # a node sets its own
    }
    return f"postgresql://?{urlencode(given, quote_via=quote)}"


@contextmanager
def like_a_request() -> Iterator[None]:
    """Close this thread's old and broken connections, as Django does around a request."""
    db.close_old_connections()
    try:
        yield
    finally:
        db.close_old_connections()


def discard_open_transactions() -> None:
    """Roll back what a task has left open. It would swallow the task's outcome."""
    for connection in db.connections.all(initialized_only=True):
        if connection.connection is not None and not connection.autocommit:
            _discard(connection)


def until_done(query: Callable[[], T]) -> T:
    """Repeat a query on new connections until it succeeds, however long an outage lasts."""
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
