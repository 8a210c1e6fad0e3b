"""Guards the transaction of `ExactlyOnce` on PostgreSQL against the application's function.

That function must not end the transaction. It may change the role or the `search_path`, but
those must not apply to `ck_once`.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

from clusterkit.errors import ConfigError
from clusterkit.transactions.drivers import sqlstate_of
from clusterkit.transactions.sql_text import MUST_NOT_COMMIT, MUST_NOT_ROLL_BACK

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from clusterkit.transactions.sources import AppTransaction

_ACTIVE_TRANSACTION: Final = "25001"

_NO_COMMIT: Final = "ExactlyOnce forbids this commit"
_OPEN_CURSOR: Final = (
    f"declare ck_once cursor with hold for select current_setting('{_NO_COMMIT}')"
)
"""PostgreSQL runs the query of such a cursor at the commit, and this query fails. So
nothing commits or prepares while it is open, not even by text on a raw cursor."""

# Setting the first resets the role.
_SETTING_NAMES: Final = ("session_authorization", "role", "search_path")
_SETTINGS: Final = ", ".join(f"current_setting('{name}')" for name in _SETTING_NAMES)
TRANSACTION_STATE: Final = f"txid_current(), {_SETTINGS}"
"""Selects the id of the transaction, and the settings that decide which table it sees."""

_HAS_CURSOR: Final = "exists (select from pg_cursors where name = 'ck_once')"
_APPLY_SETTINGS: Final = "select " + ", ".join(
    f"set_config('{name}', ${number}, true)"
    for number, name in enumerate(_SETTING_NAMES, 1)
)
_RECORD_SETTINGS: Final = (
    f"select set_config('clusterkit.left', row({_SETTINGS})::text, false)"
)
_HAS_LEAKED_SETTINGS: Final = (
    f"select current_setting('clusterkit.left', true) = row({_SETTINGS})::text"
)
"""Whether a function's settings have outlived it. A second table would forget the ids."""


@asynccontextmanager
async def refusing_commits(transaction: AppTransaction) -> AsyncIterator[None]:
    """Forbid commits until `restored`; raise a `ConfigError` if the block tries one."""
    await transaction.fetch(_OPEN_CURSOR)
    try:
        yield
    except Exception as error:
        code = sqlstate_of(error)
        if code and _NO_COMMIT in str(error):
            raise ConfigError(MUST_NOT_COMMIT) from error
        if code == _ACTIVE_TRANSACTION:
            raise ConfigError(
                "ExactlyOnce has begun the transaction, so its function cannot run this "
                "statement; set an isolation level on the engine or pool"
            ) from error
        raise


@asynccontextmanager
async def restored(
    transaction: AppTransaction, state: Sequence[object]
) -> AsyncIterator[None]:
    """Allow commits again, and run the block with an earlier `TRANSACTION_STATE`.

    The function's settings then apply again, for the last flush and deferred triggers.

    Raises:
        ConfigError: The function has rolled that transaction back.
    """
    first_id, *settings = state
    [row] = await transaction.rows(f"select {_HAS_CURSOR}, {TRANSACTION_STATE}")
    has_cursor, current_id, *changed = row
    if current_id != first_id:
        raise ConfigError(MUST_NOT_ROLL_BACK)
    if has_cursor:  # the function may have sent CLOSE ALL
        await transaction.fetch("close ck_once")
    if changed != settings:
        await transaction.fetch(_RECORD_SETTINGS)
        await transaction.fetch(_APPLY_SETTINGS, *settings)
    yield
    if changed != settings:
        await transaction.fetch(_APPLY_SETTINGS, *changed)


async def refuse_leaked_settings(transaction: AppTransaction) -> None:
    """Raise a `ConfigError` if the connection still has an earlier function's settings."""
    if await transaction.fetch(_HAS_LEAKED_SETTINGS):
        raise ConfigError(
            "an earlier function of ExactlyOnce has left its search_path or "
            "role on this connection, which hides ck_once; use SET LOCAL",
            may_pass=True,
        )
