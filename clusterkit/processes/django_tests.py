"""Runs a call of `in_process` in this process while Django's tests run.

A child would load the project's settings anew, and so use the real database and send real mail.
Passing the test's settings on would still miss in-memory databases, mocks and `mail.outbox`.
"""

from __future__ import annotations

import os
import sys
import threading
from concurrent.futures import Future
from contextlib import ExitStack
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from clusterkit.processes.pickles import run_call
from clusterkit.processes.waiting import ThreadWaiter

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.processes.waiting import CallerWaits

_CLOSE_TIMEOUT: Final = 1.0
"""Seconds for which a cancelled call waits for the end of its function's running query."""


def is_in_django_test() -> bool:
    """Return whether this process runs the tests of a Django project."""
    if (conf := sys.modules.get("django.conf")) is None:
        return False
    state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    if hasattr(state, "saved_data"):  # since `setup_test_environment`
        return True
    # pytest-django calls that only for the first test, but blocks the database from its start.
    has_plugin = (
        "pytest_django.plugin" in sys.modules and "PYTEST_VERSION" in os.environ
    )
    return has_plugin and conf.settings.configured


async def run_in_test(call: bytes, waiter: CallerWaits) -> bytes:
    """Run a packed call in this process; return its packed outcome."""
    if isinstance(waiter, ThreadWaiter):
        return run_call(call)  # this thread may have the transaction of a `TestCase`
    thread = _CallThread(call)
    thread.start()
    try:
        await waiter.until_done(thread.outcome)
    finally:
        if not thread.outcome.done():
            thread.abandon()
    return thread.outcome.result()


class _CallThread(threading.Thread):
    """Runs a coroutine's call, on connections to the database that are its own."""

    def __init__(self, call: bytes) -> None:
        super().__init__(name="clusterkit-in-process", daemon=True)
        self.outcome = Future[bytes]()
        self.outcome.set_running_or_notify_cancel()
        self._call = call
        self._connections: list[Any] = []
        self._is_abandoned = False
        self._querying = threading.RLock()

    def run(self) -> None:
        try:
            with ExitStack() as stack:
                stack.callback(self._close_connections)
                for connection in import_module("django.db").connections.all():
                    connection.inc_thread_sharing()
                    self._connections.append(connection)
                    stack.enter_context(connection.execute_wrapper(self._execute))
                packed = run_call(self._call)
        except BaseException as error:  # noqa: BLE001 - the caller raises it
            failure = ChildProcessError(f"the function of in_process raised {error!r}")
            failure.__cause__ = error
            self.outcome.set_exception(failure)
        else:
            self.outcome.set_result(packed)

    def abandon(self) -> None:
        """Take the database from the function, since nothing can kill a thread.

        Its connections would keep Django from emptying or dropping the test's database. And
        after the last test, a new connection would lead to the real one.
        """
        self._is_abandoned = True
        # Django closes no connection on an event loop.
        closer = threading.Thread(target=self._close_connections, daemon=True)
        closer.start()
        closer.join(_CLOSE_TIMEOUT)

    def _execute(self, execute: Callable[..., Any], *query: Any) -> Any:
        with self._querying:
            if self._is_abandoned:
                raise SystemExit("the call of in_process was cancelled")
            return execute(*query)

    def _close_connections(self) -> None:
        base = import_module("django.db.backends.base.base").BaseDatabaseWrapper
        with self._querying:
            for connection in self._connections:
                connection.close()
                # SQLite's own `close` skips a database in memory.
                base.close(connection)
