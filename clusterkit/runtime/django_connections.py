"""Looks after the connections of Django that a node's code uses.

Django has one connection for each thread and alias, and checks it only between requests.
A node has no requests, and its code may use any thread. So once the program has imported
Django, this module wraps `ensure_connection`, which precedes each cursor and transaction.
Code that makes no query does not get there, and code outside a node gets no check.

A connection that works stays open until the node ends, whatever its `CONN_MAX_AGE`.
Handlers share asgiref's thread, and one of them may be amid an `aiterator()`.
"""

from __future__ import annotations

import sys
import time
from contextvars import ContextVar, copy_context
from functools import partial, wraps
from importlib import import_module
from threading import RLock, get_ident, main_thread
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar
from weakref import WeakKeyDictionary

import trio

from clusterkit.introspection import stack_of
from clusterkit.runtime.process.handler_code import waiting_task

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

R = TypeVar("R")

CLOSE_SECONDS: Final = 1.0
"""How long a node waits at its end for a busy connection. That one is closed later."""

_BASE: Final = "django.db.backends.base.base"


class _Use(NamedTuple):
    """The latest use of a connection. `method` and `work` tell one run from the next."""

    runtime: object
    thread: int
    method: object
    work: object


_runtime: Final[ContextVar[object]] = ContextVar("django_runtime", default=None)
_work: Final[ContextVar[object]] = ContextVar("django_work", default=None)
_uses: Final[WeakKeyDictionary[Any, _Use]] = WeakKeyDictionary()
_closing: Final = RLock()


def enter_node(runtime: object) -> None:
    """Mark the current context as that of a node's code, if the program has Django."""
    if "django.db" not in sys.modules:
        return
    _runtime.set(runtime)
    sync = import_module("asgiref.sync")
    if sync.SyncToAsync.thread_sensitive_context.get(None):
        # A view has started this code, whose queries outlast the thread of the request.
        sync.SyncToAsync.thread_sensitive_context.set(None)
        sync.AsyncToSync.executors.current = None
    base = import_module(_BASE).BaseDatabaseWrapper
    if not hasattr(base.ensure_connection, "_clusterkit"):  # test runners replace it
        base.ensure_connection = _checking(base.ensure_connection)


def in_node(runtime: object, start: Callable[..., R]) -> Callable[..., R]:
    """Wrap a function, so that the tasks that it starts count as a node's code."""
    if "django.db" not in sys.modules:
        return start
    context = copy_context()
    context.run(enter_node, runtime)
    return partial(context.run, start)


def begin_work() -> None:
    """Let the next query check its connection, as at the start of a request."""
    if _runtime.get() is not None:
        _work.set(object())


def as_request(function: Callable[..., R], *args: Any) -> R:
    """Call a function that has this thread to itself; keep only persistent connections."""
    if _runtime.get() is None:
        return function(*args)
    begin_work()
    try:
        return function(*args)
    finally:
        if import_module("django.conf").settings.configured:
            for db in import_module("django.db").connections.all(initialized_only=True):
                if db.settings_dict["CONN_MAX_AGE"] == 0:
                    db.close()


async def close_connections(
    runtime: object, run_blocking: Callable[..., Awaitable[object]]
) -> None:
    """Close the connections that a node has used last, unless the process is exiting."""
    if _used_by(runtime) and main_thread().is_alive():
        with trio.move_on_after(CLOSE_SECONDS, shield=True):
            await run_blocking(_close_when_idle, runtime)


def _checking(ensure_connection: Callable[..., None]) -> Callable[..., None]:
    @wraps(ensure_connection)
    def checked(db: Any) -> None:
        if not db.in_atomic_block and (_runtime.get() is not None or db in _uses):
            _check(db)
        ensure_connection(db)

    vars(checked)["_clusterkit"] = True
    return checked


def _check(db: Any) -> None:
    """Note who uses a connection, and drop it if it is dead."""
    use = _Use(_runtime.get(), get_ident(), waiting_task.get(), _work.get())
    with _closing:
        last = _uses.pop(db, None)
        if use.runtime is None:
            return
        _uses[db] = use
    if db.connection is None:
        return
    is_new = not last or last.method is not use.method or last.work is not use.work
    if db.autocommit:
        is_old = db.close_at is not None and db.close_at <= time.monotonic()
        is_suspect = db.errors_occurred or (
            is_new and (is_old or db.health_check_enabled)
        )
    else:  # the same run would commit the rest of a transaction that it has lost
        is_suspect = db.errors_occurred and is_new
    if is_suspect:
        db.errors_occurred = False
        if not db.is_usable():
            db.close()


def _used_by(runtime: object) -> list[Any]:
    with _closing:
        return [db for db, use in _uses.items() if use.runtime is runtime]


def _close_when_idle(runtime: object) -> None:
    while True:
        with _closing:
            for db in filter(_is_idle, _used_by(runtime)):
                del _uses[db]
                db.inc_thread_sharing()
                db.close()
                db.dec_thread_sharing()
        if not _used_by(runtime):
            return
        time.sleep(0.05)  # noqa: TID251 - in a thread


def _is_idle(db: Any) -> bool:
    """Return whether no other thread is amid a query or a transaction on a connection."""
    thread = _uses[db].thread
    if thread == get_ident():  # in a simulation
        return True
    modules = (frame.f_globals.get("__name__", "") for frame, _ in stack_of(thread))
    is_in_query = any(name.startswith(("django.db.", "psycopg")) for name in modules)
    return not (is_in_query or db.in_atomic_block)
