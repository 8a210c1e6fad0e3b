"""Manages the Django database connections that a node's code uses.

Django has one connection for each thread and alias, and checks it only between requests.
A node has no requests, and its code may use any thread. So once the program has imported
Django, a node wraps `ensure_connection`, which precedes each cursor and transaction.
Code that makes no query never reaches the wrapper, and code outside a node gets no check.

A connection that works stays open until the node ends, whatever its `CONN_MAX_AGE`.
That is because handlers share asgiref's thread, and one of them may be in the middle of an
`aiterator()`. Other threads return a connection to its pool when their function ends; see
`releasing`.

A pool is never closed, and a connection does not return to it if the function leaves a
transaction or a cursor open.
"""

from __future__ import annotations

import sys
import time
from contextvars import ContextVar, copy_context
from functools import partial
from importlib import import_module
from threading import RLock, get_ident, main_thread
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar
from weakref import WeakKeyDictionary, WeakSet

import trio

from clusterkit.introspection import stack_of
from clusterkit.runtime.patches import end_patches, patch
from clusterkit.runtime.process.handler_code import waiting_task
from clusterkit.trio_internals import THREAD_START

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.runtime.runtime import Runtime

R = TypeVar("R")

CLOSE_SECONDS: Final = 1.0
"""How long a shutdown waits for a busy connection. One that stays busy is closed later."""

_BASE: Final = "django.db.backends.base.base"


class _ConnectionUse(NamedTuple):
    """The latest use of a connection. `method` and `work` tell one run from the next."""

    runtime: object
    thread: int
    method: object
    work: object


_runtime: Final[ContextVar[object]] = ContextVar("django_runtime", default=None)
_work: Final[ContextVar[object]] = ContextVar("django_work", default=None)
_uses: Final[WeakKeyDictionary[Any, _ConnectionUse]] = WeakKeyDictionary()
_cursors: Final[WeakKeyDictionary[Any, WeakSet[Any]]] = WeakKeyDictionary()
_closing: Final = RLock()


def enter_node(runtime: Runtime) -> None:
    """Mark the current context as that of a node's code, if the program has Django."""
    if "django.db" not in sys.modules:
        return
    # Imported here, so that a program without Django does not load it.
    from clusterkit.frameworks.django_caches import share_clients  # noqa: PLC0415

    _runtime.set(runtime)
    share_clients(runtime)
    sync = import_module("asgiref.sync")
    if sync.SyncToAsync.thread_sensitive_context.get(None):
        # A view has started this code, whose queries outlast the thread of the request.
        sync.SyncToAsync.thread_sensitive_context.set(None)
        sync.AsyncToSync.executors.current = None
    if runtime.nursery is not None:  # each time, since test runners replace the method
        _wrap_connections(runtime)
        if has_pool():
            patch(runtime, *THREAD_START, _start_releasing)
            wrapper = import_module(_BASE).BaseDatabaseWrapper
            patch(runtime, wrapper, "_prepare_cursor", _note_cursor)


def in_node(runtime: Runtime, start: Callable[..., R]) -> Callable[..., R]:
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
        if _is_configured():
            for db in import_module("django.db").connections.all(initialized_only=True):
                if db.settings_dict["CONN_MAX_AGE"] == 0:
                    db.close()


def has_pool() -> bool:
    """Return whether the program has Django, and one of its databases has a pool."""
    if "django.db" not in sys.modules or not _is_configured():
        return False
    return any(
        map(_is_pooled, import_module("django.db").connections.settings.values())
    )


def releasing(function: Callable[..., R]) -> Callable[..., R]:
    """Wrap a node's worker-thread function, so that it releases pooled connections on exit.

    Releasing them at the end of a try would be too late, since one try may use more threads
    than the pool has connections. A connection stays with its thread while a transaction or
    a cursor is open.
    """

    def run(*args: Any) -> R:
        try:
            return function(*args)
        finally:
            for db in import_module("django.db").connections.all(initialized_only=True):
                is_free = all(one.cursor.closed for one in _cursors.get(db, ()))
                if _is_pooled(db.settings_dict) and db.autocommit and is_free:
                    with _closing:
                        _uses.pop(db, None)
                    db.close()

    return run if _runtime.get() is not None and has_pool() else function


def _note_cursor(prepare: Callable[..., R], db: Any, *args: Any) -> R:
    cursor = prepare(db, *args)
    if _runtime.get() is not None and _is_pooled(db.settings_dict):
        _cursors.setdefault(db, WeakSet()).add(cursor)
    return cursor


def _start_releasing(start_thread: Callable[..., None], work: Any, *rest: Any) -> None:
    start_thread(releasing(work), *rest)


def _is_pooled(settings: dict[str, Any]) -> bool:
    return bool(settings["OPTIONS"].get("pool"))


def _is_configured() -> bool:
    return bool(import_module("django.conf").settings.configured)


async def close_connections(
    runtime: object, run_blocking: Callable[..., Awaitable[object]]
) -> None:
    """Close the connections that a node has used last, unless the process is exiting."""
    if _used_by(runtime) and main_thread().is_alive():
        with trio.move_on_after(CLOSE_SECONDS, shield=True):
            await run_blocking(_close_when_idle, runtime)


def _wrap_connections(user: object) -> None:
    patch(user, import_module(_BASE).BaseDatabaseWrapper, "ensure_connection", _ensure)


def _ensure(ensure_connection: Callable[..., None], db: Any) -> None:
    if not db.in_atomic_block and (_runtime.get() is not None or db in _uses):
        _check(db)
    ensure_connection(db)


def _check(db: Any) -> None:
    """Note who uses a connection, and drop it if it is dead."""
    use = _ConnectionUse(_runtime.get(), get_ident(), waiting_task.get(), _work.get())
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
    else:  # reconnecting within a run would commit the rest of a lost transaction
        is_suspect = db.errors_occurred and is_new
    if is_suspect:
        db.errors_occurred = False
        if not db.is_usable():
            db.close()


def _used_by(runtime: object) -> list[Any]:
    with _closing:
        return [db for db, use in _uses.items() if use.runtime is runtime]


def _close_when_idle(runtime: object) -> None:
    _wrap_connections(user := object())  # the program may reuse a connection meanwhile
    try:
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
    finally:
        end_patches(user)


def _is_idle(db: Any) -> bool:
    """Return whether no other thread is amid a query or a transaction on a connection."""
    thread = _uses[db].thread
    if thread == get_ident():  # in a simulation
        return True
    modules = (frame.f_globals.get("__name__", "") for frame, _ in stack_of(thread))
    is_in_query = any(name.startswith(("django.db.", "psycopg")) for name in modules)
    return not (is_in_query or db.in_atomic_block)
