"""`Primary`: finds the server that takes writes, and ends sessions that lead elsewhere.

A session is not closed merely because the server is silent. The server may be slow, or may
wait for a lock or for its synchronous standby. A waiting backend does not notice that its
client has left, so each retry would use up one more of the server's connections. Cancelling
the statement is no remedy either: a backend whose wait for the standby is cancelled commits
without the standby.

Instead, a probe opens a new connection to the primary, and asks whether the primary is
running statements for the silent sessions. If it is not, those sessions are lost, and their
attempts are repeated.
"""

from __future__ import annotations

import logging
import os
import threading
import time
from contextlib import closing, suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any, Final, TypeAlias
from weakref import WeakSet

import psycopg
from psycopg.conninfo import conninfo_attempts, conninfo_to_dict

from clusterkit.errors import ConfigError
from clusterkit.store.engine import LoginFailed, ReadOnly, Unavailable
from clusterkit.store.postgres.password import Password
from clusterkit.store.postgres.session import PgSession, connect_limit, reason_of
from clusterkit.structured_logging import LogThrottle, log

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.store.location import StoreLocation

logger = logging.getLogger("clusterkit.store")

PATIENCE: Final = 0.5
"""Seconds of silence before a probe. The wait is shorter if the store's time limit is short."""

_Address: TypeAlias = "tuple[object, ...]"


class Primary:
    """One node's sessions with its server. All methods block, and any thread may call them.

    Attributes:
        is_pooled: Whether the latest session goes through a pooler.
        epoch: An object that is replaced at each sign that the server may show a commit
            which its standby lacks. The signs are a restart or change of the server, a
            session that has broken, and a temporary error, such as a lock timeout.
    """

    def __init__(self, location: StoreLocation, timeout: float) -> None:
        self.is_pooled = False
        self.epoch = object()
        self._server = ""
        self._parameters = _parameters(location, timeout)
        place = location.password_function
        self._password = Password(place, _start_thread) if place else None
        self._shown = str(location)
        self._throttle = LogThrottle(time.monotonic)
        self._timeout = timeout
        self._patience = min(PATIENCE, max(0.1, timeout / 8))
        self._last_good: _Address = ()
        self._timelines: dict[str, int] = {}  # the latest timeline of each system
        self._sessions: WeakSet[PgSession] = WeakSet()
        self._lock = threading.Lock()
        self._probing = threading.Lock()
        self._closed = threading.Event()

    def __repr__(self) -> str:
        return f"<Primary at {self._last_good}>"

    def connect(self, *, is_watched: bool = True) -> PgSession:
        """Return a new session with the primary, or raise `Unavailable`.

        Args:
            is_watched: Whether a long silence of the session starts a probe. Without that,
                only TCP detects a lost connection.
        """
        session = self._connect_to_primary()
        session.on_silence = self._note_silence
        if not is_watched:
            session.on_silence = lambda _: None
            with self._lock:
                self._sessions.discard(session)
        return session

    def next_epoch(self) -> None:
        """Replace `epoch`."""
        self.epoch = object()

    def close(self) -> None:
        """Sever all sessions, also those that are still connecting."""
        self._closed.set()
        for session in self._all():
            session.sever()

    def _all(self) -> list[PgSession]:
        with self._lock:
            return list(self._sessions)

    def _connect_to_primary(self) -> PgSession:
        try:
            with closing(_PrimarySearch(self._open, self._patience / 2)) as search:
                address, found = search.run(self._addresses)
        except LoginFailed as error:
            self._log_failed_login(str(error))
            raise
        with self._lock:
            # Check again, since another thread may have found a newer primary in the
            # meantime.
            self._refuse_replaced(found)
            self._timelines[found.system] = found.timeline
            self._last_good, self.is_pooled = address, found.is_pooled
            self._sessions.add(found)
            if found.server != self._server:
                self._server = found.server
                self.next_epoch()
        for session in self._all():
            if session.server != found.server or self._closed.is_set():
                session.sever()
        return found

    def _log_failed_login(self, error: str) -> None:
        """Log a failed login, which could go unnoticed while older sessions still work.

        Nothing is logged before the first successful login, because the node's start raises
        the error.
        """
        with self._lock:
            more = self._throttle.due("login") if self._server else None
        if more is not None and not self._closed.is_set():
            fields = {"store": self._shown, "error": error, **more}
            log(logger, logging.WARNING, "store_login_failed", **fields)

    def _open(self, parameters: dict[str, Any]) -> PgSession:
        if self._password is not None:
            password = self._password.get(connect_limit(self._timeout))
            parameters = parameters | {"password": password}
        session = PgSession.open(parameters, self._timeout)
        self._refuse_replaced(session)
        return session

    def _refuse_replaced(self, session: PgSession) -> None:
        """Close the session and raise `Unavailable` if its server is a former primary.

        Such a server may come back and accept writes, but it lacks the saves since the
        failover.
        """
        if session.timeline < self._timelines.get(session.system, 0):
            reason = (
                f"{session.address()} was replaced by a promoted standby; stop it, or "
                "restart this node if the later saves shall be dropped"
            )
            session.close()
            raise Unavailable(reason)

    def _addresses(self) -> dict[_Address, dict[str, Any]]:
        """Return the parameters for each address of each host, the last good one first."""
        try:
            each = [] if self._closed.is_set() else conninfo_attempts(self._parameters)
        except psycopg.Error as error:
            reason = reason_of(error)
        except UnicodeError as error:
            reason = f"a host has no valid name: {error}"
        else:
            found = {(p.get("host"), p.get("hostaddr"), p.get("port")): p for p in each}
            return dict(sorted(found.items(), key=lambda i: i[0] != self._last_good))
        raise Unavailable(reason)

    def _note_silence(self, seconds: float) -> None:
        if seconds >= self._patience and self._probing.acquire(blocking=False):
            try:
                _start_thread(self._probe)
            except Unavailable:
                self._probing.release()

    def _probe(self) -> None:
        pause = self._patience
        try:
            # If the probe cannot reach a primary either, keep the silent sessions, since
            # they may still get an answer.
            with suppress(Unavailable, psycopg.Error):
                if not self._sever_lost():
                    # The server is only busy. Probe less often, because each probe starts a
                    # backend.
                    pause *= 3
            self._closed.wait(pause)
        finally:
            self._probing.release()

    def _sever_lost(self) -> bool:
        """Ask the primary about the silent sessions; return whether one was lost."""
        before = time.monotonic() - self._patience
        silent = {
            session: since
            for session in self._all()
            if (since := session.silent_since) is not None and since <= before
        }
        with closing(self._connect_to_primary()) as probe:
            waits = probe.backends_at_work()
        self._closed.wait(self._patience / 4)  # an answer may be on its way
        for session, since in silent.items():
            if session.is_readable or session.silent_since != since:
                continue
            if session.tag not in waits:
                # What has cut off one session has probably cut off the idle ones, too.
                for other in self._all():
                    if other.tag not in waits:
                        other.sever()
                return True
            if _may_sever(session, waits[session.tag]):
                session.sever()
        return False


def _may_sever(session: PgSession, wait: str) -> bool:
    """Return whether a silent session can be severed.

    That is so if nobody waits for its answer any more, and its backend would end once the
    connection is closed.
    """
    attempt = session.attempt
    may_stay = wait == "Lock" or (attempt.in_doubt and wait != "Client")
    return attempt.given_up and not may_stay


class _PrimarySearch:
    """Tries the addresses in turn, without waiting for a slow one to fail (RFC 8305).

    While one address is silent, the addresses that have failed are tried again, because a
    standby may have been promoted in the meantime.
    """

    def __init__(
        self, connect: Callable[[dict[str, Any]], PgSession], delay: float
    ) -> None:
        self._connect = connect
        self._delay = delay
        self._results: SimpleQueue[tuple[_Address, PgSession | Exception]] = (
            SimpleQueue()
        )
        self._pending: set[_Address] = set()
        self._failures: dict[_Address, Exception] = {}
        self._lock = threading.Lock()
        self._is_over = False

    def run(
        self, addresses: Callable[[], dict[_Address, dict[str, Any]]]
    ) -> tuple[_Address, PgSession]:
        """Return the first session; raise `Unavailable` once each address has failed."""
        while not (current := addresses()).keys() <= self._failures.keys():
            for address, parameters in current.items():
                if address not in self._pending:
                    _start_thread(partial(self._try, address, parameters))
                    self._pending.add(address)
                    if found := self._next():
                        return found
            if self._pending and (found := self._next()):
                return found
        raise _summary(list(self._failures.values()))

    def close(self) -> None:
        """Close the surplus sessions that have connected, and any that connect later."""
        with self._lock:
            self._is_over = True
        while not self._results.empty():
            _, result = self._results.get()
            if isinstance(result, PgSession):
                result.close()

    def _next(self) -> tuple[_Address, PgSession] | None:
        with suppress(Empty):
            address, result = self._results.get(timeout=self._delay)
            self._pending.remove(address)
            if isinstance(result, PgSession):
                return address, result
            self._failures[address] = result
        return None

    def _try(self, address: _Address, parameters: dict[str, Any]) -> None:
        result: PgSession | Exception
        try:
            result = self._connect(parameters)
        except Exception as error:  # noqa: BLE001 - `run` raises it
            result = error
        with self._lock:
            if not self._is_over:
                self._results.put((address, result))
            elif isinstance(result, PgSession):
                result.close()


def _summary(failures: list[Exception]) -> Exception:
    for failure in failures:
        if not isinstance(failure, Unavailable):
            return failure
    text = "; ".join(dict.fromkeys(map(str, failures))) or "the store is closed"
    kinds = set(map(type, failures))
    return next((k for k in (LoginFailed, ReadOnly) if k in kinds), Unavailable)(text)


def _start_thread(function: Callable[[], None]) -> None:
    try:
        threading.Thread(target=function, name="clusterkit store", daemon=True).start()
    except RuntimeError as error:  # no thread is left
        raise Unavailable(str(error)) from error


def _parameters(location: StoreLocation, timeout: float) -> dict[str, Any]:
    try:
        given = conninfo_to_dict(location.target)
    except (psycopg.Error, UnicodeError):
        given = None  # libpq's message may quote the password
    if given is None:
        raise ConfigError(
            f"libpq refuses the URL of the store {location}; check the names of its "
            "parameters"
        )
    defaults = {
        "fallback_application_name": "clusterkit",
        "connect_timeout": connect_limit(timeout),
        "keepalives_idle": 30,  # firewalls forget silent connections
        "keepalives_interval": 5,
        "keepalives_count": 3,
        "tcp_user_timeout": 45_000,  # the same limit while bytes are on their way
        "target_session_attrs": "read-write",
    }
    found: dict[str, Any] = defaults | given | {"client_encoding": "UTF8"}
    # Each session checks for itself whether its server accepts writes. libpq's own check
    # would believe PgBouncer, which only repeats what its first backend has reported. The
    # exception is a connection service: only libpq knows a service's hosts, so libpq has to
    # choose among them.
    has_service = "service" in found or "PGSERVICE" in os.environ
    if found["target_session_attrs"] == "read-write" and not has_service:
        found["target_session_attrs"] = "any"
    return found
