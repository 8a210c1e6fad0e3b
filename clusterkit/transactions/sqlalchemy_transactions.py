"""Keeps a transaction of SQLAlchemy whole: one connection writes, and its owner commits.

A session may hold several connections, and commits them one by one. So the one for writes
holds the id or the post, and the others only read.

The listeners look their transaction up in weak collections, so they end with it.
SQLAlchemy is imported only after the application has passed one of its objects.
"""

from __future__ import annotations

from contextlib import contextmanager
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakSet

from clusterkit.errors import ConfigError
from clusterkit.transactions.sql_text import MUST_NOT_COMMIT, is_write, refuse_end

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

_NAME_CONNECTION: Final = (
    "pass using() the connection that writes your rows, as in "
    'session.connection(bind_arguments={"bind": engine})'
)

_with_writer: Final[WeakSet[Any]] = WeakSet()
"""Transactions of sessions whose further connections only read."""
_reading: Final[WeakSet[Any]] = WeakSet()
"""The transactions of these further connections."""
_unreleased: Final[WeakSet[Any]] = WeakSet()
"""Transactions on SQLite that release no savepoint."""
_session_by_connection: Final[dict[Any, object]] = {}
"""The session of `ExactlyOnce` that uses each `Connection` of the application."""


def connection_for_post(session: Any) -> Any:
    """Return a session's connection for writes; raise a `ConfigError` if that is unclear."""
    try:
        bind = _bind_for_writes(session, "ck_post", _NAME_CONNECTION)
    except ConfigError:
        flush(session)  # its rows may choose a shard
        if len(held := _connections(session)) != 1:
            raise
        [bind] = held
    return _only_writer(session, bind)


def flush(session: Any) -> None:
    """Write a session's pending objects, unless a hook of its flush is calling."""
    if not session._flushing:  # noqa: SLF001 - SQLAlchemy's manual reads it, too
        session.flush()


@contextmanager
def connection_for_once(session: Any) -> Iterator[Any]:
    """Yield a new session's connection for writes, which no other run then takes."""
    remedy = "give ExactlyOnce a sessionmaker with bind=, one for each database"
    bind = _bind_for_writes(session, "ck_once", remedy)
    if (
        bind is not bind.engine
        and _session_by_connection.setdefault(bind, session) is not session
    ):
        raise ConfigError(
            "two runs of ExactlyOnce would share the transaction of one Connection; bind "
            "the sessionmaker to an engine",
            may_pass=True,
        )
    try:
        if session.join_transaction_mode != "control_fully":
            session.join_transaction_mode = "create_savepoint"  # undo only our own SQL
        connection = _only_writer(session, bind)
        keep_savepoints(connection)
        yield connection
    finally:
        _session_by_connection.pop(bind, None)


@contextmanager
def refusing_commits(db: Any, connection: Any) -> Iterator[None]:
    """Let nobody commit on a connection, or through `db`, which may be its session."""

    def on_commit(_: object) -> None:
        connection.connection.rollback()  # SQLAlchemy does not after a failed commit
        raise ConfigError(MUST_NOT_COMMIT)

    def on_session_commit(_: object) -> None:  # also before a prepare
        if not db.in_nested_transaction():
            raise ConfigError(MUST_NOT_COMMIT)

    listeners: list[tuple[Any, str, Callable[..., None]]] = [
        (connection, "commit", on_commit),
        (
            connection,
            "before_cursor_execute",
            lambda _db, _cursor, sql, *_: refuse_end(sql),
        ),
    ]
    if db is not connection:
        listeners.append((db, "before_commit", on_session_commit))
    for listener in listeners:
        _event("listen", *listener)
    try:
        yield
    finally:
        for listener in listeners:
            _event("remove", *listener)


def keep_savepoints(connection: Any) -> None:
    """On SQLite, leave the open savepoints to the end of the transaction.

    By default sqlite3 sends no BEGIN before a savepoint, whose release then commits.
    """
    if (
        connection.dialect.name == "sqlite"
        and connection.in_nested_transaction()
        and connection.connection.driver_connection.isolation_level is not None
    ):
        _watch(connection, _unreleased)


@cache
def _library() -> Any:
    return import_module("sqlalchemy")


def _event(verb: str, target: object, *listener: object, **options: bool) -> None:
    """Call `event.listen`, which adds no listener twice, or `event.remove`.

    Before 2.0.38, both may reject a connection of `engine.execution_options()`.
    """
    event = _library().event
    try:
        getattr(event, verb)(target, *listener, **options)
    except _library().exc.InvalidRequestError:
        key = event.registry._EventKey(target, *listener, target)  # noqa: SLF001
        getattr(key, verb)(**options)


@cache
def _update_of(table: str) -> Any:
    return _library().Table(table, _library().MetaData()).update()


def _bind_for_writes(session: Any, table: str, remedy: str) -> Any:
    """Ask `get_bind` with both signs of a write that SQLAlchemy's manual names."""
    was_flushing, session._flushing = session._flushing, True  # noqa: SLF001
    try:
        return session.get_bind(mapper=None, clause=_update_of(table))
    except Exception as error:  # it wants a mapper, or an object
        binds = getattr(session, "_Session__binds", None) or getattr(
            session, "binds", {}
        )
        if len(engines := {*binds.values()}) == 1:
            return engines.pop()
        raise ConfigError(
            f"this session names no database for the table {table}; {remedy}"
        ) from error
    finally:
        session._flushing = was_flushing  # noqa: SLF001


def _connections(session: Any) -> set[Any]:
    transaction = session.get_transaction()
    held = transaction._connections.values() if transaction else ()  # noqa: SLF001 - no public way
    return {connection for connection, *_ in held}


def _only_writer(session: Any, bind: Any) -> Any:
    """Return the connection of a bind. No other one may write in this transaction."""
    writer = session.connection(bind_arguments={"bind": bind})
    if session.twophase:  # its connections commit together
        return writer
    if any(
        it.get_transaction() not in _reading for it in _connections(session) - {writer}
    ):
        raise ConfigError(
            "this session holds a second connection, which would commit apart from the "
            f"post; post before you use that one, or if it only reads, {_NAME_CONNECTION}"
        )
    _with_writer.add(session.get_transaction())
    _event("listen", session, "after_begin", _on_further_connection)
    return writer


def _on_further_connection(_: object, transaction: Any, connection: Any) -> None:
    if transaction in _with_writer:
        _watch(connection, _reading)
        if connection.dialect.name == "postgresql":  # a select can call what writes
            connection.exec_driver_sql("set transaction read only")


def _watch(connection: Any, transactions: WeakSet[Any]) -> None:
    transactions.add(connection.get_transaction())
    _event("listen", connection, "before_cursor_execute", _checked, retval=True)


def _checked(
    connection: Any, _cursor: object, sql: str, values: object, *_: object
) -> tuple[str, object]:
    transaction = connection.get_transaction()
    if transaction in _reading and is_write(sql):
        raise ConfigError(
            "this session would write on a second connection, which commits apart from "
            "the post or the id of ExactlyOnce; send the write to the first, as with "
            'bind_arguments={"bind": engine}, or give it a transaction of its own'
        )
    is_skipped = transaction in _unreleased and sql.startswith("RELEASE SAVEPOINT sa_")
    return "" if is_skipped else sql, values
