"""Lets SQLite deny a commit by the function of `ExactlyOnce`, even one on the driver.

Python offers no commit hook, so the guard is an *authorizer*: a callback that SQLite asks as it
compiles a statement. A connection has only one, and nothing returns it. But the garbage
collector can list it, so the guard finds the application's own, consults it, and puts it back.
"""

from __future__ import annotations

import gc
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any

from clusterkit.errors import ConfigError
from clusterkit.transactions.drivers import is_instance
from clusterkit.transactions.sql_text import MUST_NOT_COMMIT

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

_OK, _DENY, _TRANSACTION = 0, 1, 22
"""SQLite's codes. Only a program on SQLite should have to import `sqlite3`."""


@asynccontextmanager
async def refusing_commits(driver: Any) -> AsyncIterator[None]:
    """Deny each commit in a block; raise a `ConfigError` at its end if it has tried one."""
    guard = _Authorizer()
    try:
        await _in_its_thread(driver, guard.install)
        yield
    except Exception as error:
        if guard.has_denied:
            raise ConfigError(MUST_NOT_COMMIT) from error
        raise
    finally:
        guard.is_active = False
        with suppress(Exception):  # the connection is closed or lost
            await _in_its_thread(driver, guard.remove)
    if (
        guard.has_denied
    ):  # the function has caught the error, so some SQL may be missing
        raise ConfigError(MUST_NOT_COMMIT)


async def _in_its_thread(driver: Any, function: Callable[[Any], None]) -> None:
    if is_instance(driver, "aiosqlite.Connection"):
        await driver._execute(function, driver._conn)  # noqa: SLF001 - no public way
    elif is_instance(driver, "sqlite3.Connection") and gc.is_tracked(driver):
        function(driver)


class _Authorizer:
    """Denies commits while it `is_active`, and leaves all else to the application's authorizer."""

    def __init__(self) -> None:
        self.is_active, self.has_denied = True, False
        self._replaced: Any = None

    def __call__(self, action: int, verb: str | None, *rest: object) -> object:
        if action == _TRANSACTION and verb == "COMMIT" and self.is_active:
            self.has_denied = True
            return _DENY
        return _OK if self._replaced is None else self._replaced(action, verb, *rest)

    def install(self, connection: Any) -> None:
        """Take the place of the connection's authorizer."""
        before = gc.get_referents(connection)
        connection.set_authorizer(self)
        after = gc.get_referents(connection)
        if len(before) == len(after):  # one authorizer has replaced another
            pairs = zip(before, after, strict=True)
            self._replaced = next((old for old, new in pairs if new is self), None)

    def remove(self, connection: Any) -> None:
        """Put the application's authorizer back, unless it has set a new one meanwhile."""
        if any(one is self for one in gc.get_referents(connection)):
            connection.set_authorizer(self._replaced)
