"""Django's part in `ExactlyOnce` and in posts with `using`.

Django is imported only after the application has passed one of its connections.
"""

from __future__ import annotations

import logging
import os
import re
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ConfigError
from clusterkit.structured_logging import log
from clusterkit.transactions.sql_text import is_write, refuse_end

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

logger = logging.getLogger("clusterkit.store")

DJANGO: Final = (
    "django.db.backends.base.base.BaseDatabaseWrapper",
    "django.utils.connection.ConnectionProxy",
)

_ENDS_TRANSACTION: Final = re.compile(
    "A durable atomic block|This is forbidden when an"
)
"""Django's own refusals, which name no remedy."""

_CALLS_FUNCTION: Final = re.compile(r'[\w"]\s*\(')
_UNWRAPPED: Final = {
    "callproc": "select function()",
    "copy": None,
    "copy_expert": None,
    "copy_from": "copy",
    "executescript": "commit",
}
"""Methods of cursors that skip `execute_wrappers`, and the SQL that each one amounts to.
None stands for its first argument."""


@contextmanager
def own_transaction(alias: str) -> Iterator[Any]:
    """Yield this thread's connection for an alias, in a transaction that the block ends.

    Until the commit and its `on_commit` hooks, the other aliases refuse to write.
    """
    connections = import_module("django.db").connections
    atomic = import_module("django.db.transaction").atomic
    db, guard = connections[alias], partial(_guard, alias)
    try:
        if not db.in_atomic_block and not db.get_autocommit():
            db.set_autocommit(True)  # or `atomic` would not commit
        with atomic(using=alias, durable=True), ExitStack() as guards:
            for each in connections.all():
                each.execute_wrappers.insert(0, guard)
                guards.callback(each.execute_wrappers.remove, guard)
                prepare = each._prepare_cursor  # noqa: SLF001 - no public way
                vars(each)["_prepare_cursor"] = partial(_guard_cursor, alias, prepare)
                guards.callback(setattr, each, "_prepare_cursor", prepare)
            try:
                yield db
            except Exception as error:
                _explain(error, db)
                raise
    finally:
        for used in connections.all(initialized_only=True):
            if not used.in_atomic_block:  # in a simulation, this is the test's thread
                used.close()  # no request ends in this thread


def _guard(alias: str, execute: Callable[..., Any], sql: Any, *rest: Any) -> Any:
    return _run(alias, rest[-1]["connection"], sql, partial(execute, sql, *rest))


def _guard_cursor(alias: str, prepare: Callable[[Any], Any], raw: Any) -> Any:
    def call(name: str, /, *args: Any, **kwargs: Any) -> Any:
        named = kwargs.get("statement", kwargs.get("sql"))
        sql = _UNWRAPPED[name] or (args[0] if args else named)
        method = getattr(unguarded, name)
        return _run(alias, unguarded.db, sql, partial(method, *args, **kwargs))

    cursor, unguarded = prepare(raw), prepare(raw)
    for name in _UNWRAPPED:
        if hasattr(raw, name):
            setattr(cursor, name, partial(call, name))
    return cursor


def _run(alias: str, db: Any, sql: Any, execute: Callable[[], Any]) -> Any:
    """Run a statement, unless it ends the transaction or writes outside of it."""
    driver = db.connection
    text = sql.as_string(driver) if hasattr(sql, "as_string") else os.fsdecode(sql)
    if db.alias == alias:
        refuse_end(text)
    elif is_write(text):
        raise ConfigError(
            f"this ExactlyOnce commits on the database {alias!r}, so a write to "
            f"{db.alias!r} could happen twice; move it to a function that "
            f"ExactlyOnce(connections[{db.alias!r}]) runs"
        )
    elif (
        db.vendor == "postgresql"
        and db.autocommit
        and not driver.info.transaction_status
        and _CALLS_FUNCTION.search(text)
    ):
        with db.wrap_database_errors, driver.cursor() as cursor:
            cursor.execute("begin read only")
            try:
                return execute()
            finally:
                if not driver.closed:
                    cursor.execute("commit")
    return execute()


def _explain(error: Exception, db: Any) -> None:
    """Raise a `ConfigError` if the function has tried to end the transaction."""
    misuse = import_module("django.db.transaction").TransactionManagementError
    is_doomed = isinstance(error, misuse) and db.needs_rollback
    if is_doomed or _ENDS_TRANSACTION.match(str(error)):
        raise ConfigError(
            "a function that ExactlyOnce runs must not commit or roll back, so its SQL was "
            "rolled back; use an inner atomic() without durable=True, and catch database "
            "errors outside of that",
            may_pass=is_doomed,  # the function may have caught a deadlock
        ) from error


def prepare_post(db: Any) -> tuple[Any, str]:
    """Return the driver's connection, and the remedy if it is in autocommit mode."""
    db.close_if_health_check_failed()
    db.ensure_connection()
    if db.vendor == "sqlite" and db.in_atomic_block:
        if not db.commit_on_exit and (first := next(filter(None, db.savepoint_ids), 0)):
            db.clusterkit_skipped = db.ops.savepoint_commit_sql(first)
            if _keep_savepoint not in db.execute_wrappers:
                db.execute_wrappers.insert(0, _keep_savepoint)
        if getattr(db, "transaction_mode", None) in {None, "DEFERRED"}:
            _advise_once(db.alias)
    using = "" if db.alias == "default" else f"using={db.alias!r}"
    return db.connection, f"post inside `with transaction.atomic({using}):`"


def _keep_savepoint(execute: Callable[..., Any], sql: Any, *rest: Any) -> Any:
    """With autocommit off, sqlite3 sends no BEGIN before a savepoint: its release commits."""
    db = rest[-1]["connection"]
    if sql != db.clusterkit_skipped:
        return execute(sql, *rest)
    db.execute_wrappers.remove(_keep_savepoint)
    return None


@cache
def _advise_once(alias: str) -> None:
    """Log an error, since a program that has not configured logging shows few warnings."""
    remedy = (
        "set transaction_mode to IMMEDIATE in its OPTIONS (Django 5.1 or later), or a "
        "transaction that reads first finds the database locked when a host commits"
    )
    log(logger, logging.ERROR, "django_sqlite_deferred", database=alias, remedy=remedy)
