"""`PostgresEngine`: runs attempts on the primary, and translates their errors."""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

import psycopg
import trio

from clusterkit.errors import StoreError, StoreFull, StoreReadOnly
from clusterkit.stalls import AwakeTimeout
from clusterkit.store.dialect import Dialect
from clusterkit.store.engine import (
    READS,
    Attempt,
    GivenUp,
    Query,
    ReadOnly,
    Transaction,
    Unavailable,
)
from clusterkit.store.pool import Pool
from clusterkit.store.postgres.primary import Primary
from clusterkit.store.postgres.session import reason_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.store.engine import Mode, Row
    from clusterkit.store.location import StoreLocation
    from clusterkit.store.postgres.exchange import PgExchange
    from clusterkit.store.postgres.session import PgSession

R = TypeVar("R")

TRANSACTIONS: Final = 3
"""Connections for transactions. In addition, a node may have one connection each for reads,
background reads, polls, saves, notices and probes."""

MOST_CONNECTIONS: Final = TRANSACTIONS + 6
"""Most connections of a node."""

LINGER: Final = 60.0
"""Seconds after which a node's last idle connection closes."""

POOLED_LINGER: Final = 2.0
"""Replaces `LINGER` behind a pooler, where connecting is cheap. It is longer than the pause
between two polls for reminders."""

_LONGEST: Final = 86_400.0  # seconds; the server takes no infinite limits
_DISK_FULL: Final = "53100"
_READ_ONLY: Final = "25006"
_NO_PRIVILEGE: Final = "42501"
_NOT_PREPARED: Final = "26000"
# The server function that reports that a migration has changed a prepared statement's
# result type. That error has no SQLSTATE of its own.
_RESULT_CHANGED: Final = "RevalidateCachedQuery"
_OVER_LIMIT: Final = "54"
_TIMED_OUT: Final = ("57014", "55P03", "25P04")  # a statement, a lock, a transaction

# `transaction_timeout` came with PostgreSQL 17.
_NO_TIME_LIMITS: Final = """
select set_config(name, '0', false) from pg_settings
where name in ('lock_timeout', 'statement_timeout', 'transaction_timeout')"""

# These statements insert a dummy row and delete it again, because only a commit that has
# written something waits for the standby. No real lock has the dummy's name.
_DUMMY_WRITE: Final = (
    """insert into ck_lock (name, size, last) select :name, 0, 0
    where current_setting('synchronous_standby_names') <> ''""",
    "delete from ck_lock where name = :name",
)


class PostgresEngine(Pool):
    """One node's connections to PostgreSQL; see `Engine`."""

    def __init__(self, location: StoreLocation, timeout: float) -> None:
        self._timeout = timeout = min(timeout, _LONGEST)
        self._location = location
        self._primary = Primary(location, timeout)
        self._connection = partial(_PgConnection, location, self._primary)
        super().__init__(self._connection, TRANSACTIONS, self._idle_limit)

    @property
    def is_pooled(self) -> bool:
        """Whether the latest connection goes through a pooler."""
        return self._primary.is_pooled

    @property
    def epoch(self) -> object:
        """The current `Primary.epoch`; the module `database` explains its use."""
        return self._primary.epoch

    async def listen(self, deliver: Callable[[str], None]) -> None:
        """Pass on the notices of all nodes, without a thread; see `Engine.listen`."""
        if self.is_pooled:
            return
        connection = self._connection()
        own = Pool(lambda: connection, transactions=0)
        try:
            with AwakeTimeout(self._timeout) as scope:
                is_listening = await own.run(connection.subscribe, "read", Attempt())
            if scope.cancelled_caught:
                raise Unavailable("no answer")
            if is_listening:
                await connection.receive(deliver)
        finally:
            # If this wait times out, the connection closes in the background.
            with trio.move_on_after(0.1, shield=True):
                await own.aclose()

    async def run_alone(self, work: Callable[[Transaction], object]) -> None:
        """Make one attempt on a connection of its own; see `Database.run_alone`."""
        connection = _LoneConnection(self._location, self._primary)
        own = Pool(lambda: connection, transactions=1)
        await own.run(work, "transaction", Attempt())

    async def aclose(self) -> None:
        """Close all connections; see `Engine.aclose`."""
        if self._process == os.getpid():
            self._primary.close()
        await super().aclose()

    def stop_exchanges(self) -> None:
        """Stop the exchanges, since no time limit interrupts their first wait.

        See `Attempt.before_wait`.
        """
        if self._process == os.getpid():
            for exchange in self._exchanges.values():
                exchange.stop()

    def _idle_limit(self) -> float:
        return POOLED_LINGER if self.is_pooled else LINGER


class _PgConnection:
    """A connection to the server; see `pool.PooledConnection`."""

    def __init__(self, location: StoreLocation, primary: Primary) -> None:
        self._location = location
        self._primary = primary
        self._dialect = Dialect("postgresql", location.prefix, location.schema)
        self._open: PgSession | None = None

    def run(self, work: Callable[[Transaction], R], mode: Mode, attempt: Attempt) -> R:
        session = self._ensure_session()
        # If the attempt is already in doubt here, an exchange has sent its statement.
        session.attempt, was_sent = attempt, attempt.in_doubt
        try:
            if session.begun is not None and isinstance(work, Query):
                attempt.check()
                result: R = work.result(self._dialect, session.begun.result())
            else:
                result = self._run_blocking(session, work, mode)
            session.check_answer()
        except psycopg.Error as error:
            failure = self._handle_error(error, session)
        except Unavailable as error:
            failure = error
        else:
            return result
        is_harmless = isinstance(failure, GivenUp) and not (was_sent or session.closed)
        if isinstance(failure, Unavailable) and not is_harmless:
            self._primary.next_epoch()
        if session.closed or isinstance(failure, ReadOnly):
            self.close()  # the address may lead to a new primary
        raise failure

    def begin(
        self, work: Query[Any], mode: Mode, attempt: Attempt
    ) -> PgExchange | None:
        """Return an exchange that runs a query without a thread, or None; see `Pool.run`."""
        if self._open is None:
            return None
        return self._open.exchange(self._dialect, work, mode, attempt)

    def subscribe(self, transaction: Transaction) -> bool:
        """Run `listen`, unless a pooler shares the backend; return whether notices will come."""
        if self._open is None or self._open.is_pooled:
            return False
        transaction.execute("listen ck_notice")
        return True

    async def receive(self, deliver: Callable[[str], None]) -> None:
        """Pass on notices until the connection ends; then raise `Unavailable`."""
        while self._open is not None:
            await self._open.wait_readable()
            try:
                self._open.pgconn.consume_input()
            except psycopg.Error:
                break
            while (notice := self._open.pgconn.notifies()) is not None:
                deliver(notice.extra.decode(errors="replace"))
        raise Unavailable("the connection for notices has ended")

    def sever(self) -> None:
        """Do nothing, because the server's backend might outlive a severed connection.

        `Primary` decides when a session ends.
        """

    def close(self) -> None:
        if self._open is not None:
            self._open.close()
        self._open = None

    def _run_blocking(
        self, session: PgSession, work: Callable[[Transaction], R], mode: Mode
    ) -> R:
        attempt = session.attempt
        if attempt.replicated_epoch not in {None, self._primary.epoch}:
            attempt.follows_doubt = True
        transaction = Transaction(
            self._dialect, partial(_execute, session), partial(_by_index, session)
        )
        # Behind a pooler, all work runs in a transaction. Only there can the session set
        # its time limits, and check that the server is the primary.
        if mode == "transaction" or session.is_pooled:
            return _transact(session, transaction, work, mode)
        if mode == "save":
            attempt.before_commit()
        return work(transaction)

    def _ensure_session(self) -> PgSession:
        # Keep the session if an exchange has begun on it, because the exchange's statement
        # must not be sent again.
        if self._open is not None and not (self._open.begun or self._open.is_idle):
            # The session may have ended because some backend has crashed. That ends all
            # sessions, including those that were waiting for the standby.
            self._primary.next_epoch()
            self.close()
        if self._open is None:
            self._open = self._primary.connect()
        return self._open

    def _handle_error(self, error: psycopg.Error, session: PgSession) -> Exception:
        state, reason = error.sqlstate or "", reason_of(error)
        store = f"the store {self._location}"
        if session.closed:
            return Unavailable(reason)
        # SQLSTATE class 08 and 40003 report that a server behind this one did not answer.
        # So they leave the commit in doubt, unlike the other errors of severity ERROR.
        is_refusal = error.diag.severity_nonlocalized == "ERROR"
        if is_refusal and not state.startswith(("08", "40003")):
            session.attempt.in_doubt = False
        is_stale = (
            state == _NOT_PREPARED or error.diag.source_function == _RESULT_CHANGED
        )
        if is_stale:
            session.close()  # the next session prepares its statements anew
        if state == _DISK_FULL:
            return StoreFull(f"{store} is full: {reason}; make room on its disk")
        if state == _READ_ONLY:
            return ReadOnly(reason)
        if state == _NO_PRIVILEGE:
            return StoreReadOnly(
                f"{store} is read-only: {reason}; connect as a user who may write to "
                "the tables that `cluster-cli store sql` prints"
            )
        is_operational = isinstance(error, psycopg.OperationalError)
        if is_stale or (is_operational and state[:2] != _OVER_LIMIT):
            return Unavailable(reason)
        return StoreError(f"{store}: {reason}")


class _LoneConnection(_PgConnection):
    """A connection for one attempt, without a transaction and without time limits."""

    def run(self, work: Callable[[Transaction], R], mode: Mode, attempt: Attempt) -> R:
        session = self._open = self._primary.connect(is_watched=False)
        session.attempt = attempt
        try:
            # Behind a pooler, the settings would stay with the backend, and affect other
            # clients.
            if not session.is_pooled:
                session.execute(_NO_TIME_LIMITS)
            return work(Transaction(self._dialect, partial(_execute, session)))
        except psycopg.Error as error:
            failure = self._handle_error(error, session)
            if session.is_pooled and error.sqlstate in _TIMED_OUT:
                failure = StoreError(
                    f"{reason_of(error)}; behind a pooler a node cannot lift the time "
                    "limits of its role, so raise them, or start one host that connects "
                    "to the server itself"
                )
        finally:
            self.close()
        raise failure

    def sever(self) -> None:
        """Stop waiting for the statement. The server keeps running it."""
        if (session := self._open) is not None:
            session.sever()


def _transact(
    session: PgSession,
    transaction: Transaction,
    work: Callable[[Transaction], R],
    mode: Mode,
) -> R:
    try:
        session.begin()
        result = work(transaction)
        for notice in transaction.notices:
            transaction.execute("select pg_notify('ck_notice', :text)", text=notice)
        # The work may have seen an earlier commit that the standby lacks. A dummy write
        # makes this commit wait for the standby.
        if mode == "transaction" and session.attempt.follows_doubt:
            for statement in _DUMMY_WRITE:
                transaction.execute(statement, name=f"\n{session.tag}")
        if mode not in READS:
            session.attempt.before_commit()
    except BaseException:
        with suppress(psycopg.Error):  # a broken connection rolls back, too
            session.rollback()
        raise
    session.commit()
    return result


def _execute(session: PgSession, text: str, parameters: dict[str, Any]) -> list[Row]:
    session.attempt.check()
    return session.rows(text, parameters)


def _by_index(session: PgSession, text: str, parameters: dict[str, Any]) -> list[Row]:
    session.attempt.check()
    return session.rows_by_index(text, parameters)
