"""The engine for a SQLite file, which the processes of one machine share.

Writers queue for a *write lock*, which is an `flock` on a second file. SQLite's own lock is
not enough, because writers poll for it, so a busy process would starve the others. The
write lock also keeps commits and checkpoints from running at the same time.

Building an index holds the write lock for a long time. So a build also locks a third file,
which lets the waiting writers tell a build from an outage.

All connections are closed before a fork. Otherwise the child process would inherit SQLite's
record of the file locks that it holds, but not the locks themselves. A node in the child
would then write without a lock.
"""

from __future__ import annotations

import errno
import fcntl
import os
import sqlite3
import stat
import threading
import time
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar
from weakref import WeakSet

import trio

from clusterkit.clock import wall_time
from clusterkit.errors import ConfigError, StoreError, StoreFull, StoreReadOnly
from clusterkit.net.fork_safety import Descriptor, keep_from_children
from clusterkit.store.dialect import Dialect
from clusterkit.store.engine import READS, Attempt, Transaction, Unavailable
from clusterkit.store.pool import Pool
from clusterkit.store.sqlite.lease_clock import MachineClock

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.store.engine import Mode
    from clusterkit.store.location import StoreLocation

R = TypeVar("R")

OLDEST: Final = (3, 37)
"""The first SQLite with strict tables."""

BUSY_WAIT: Final = 0.5
"""SQLite's busy timeout, in seconds. Nodes queue for the write lock instead. So this is
how long one attempt waits for another program that has locked the file without taking the
write lock."""

_FULL: Final = ("SQLITE_FULL", "SQLITE_IOERR_SHMSIZE", "ENOSPC", "EDQUOT")
_READ_ONLY: Final = ("SQLITE_READONLY", "SQLITE_PERM", "EROFS", "EACCES", "EPERM")
_TRANSIENT: Final = (
    *("SQLITE_BUSY", "SQLITE_LOCKED", "SQLITE_PROTOCOL", "SQLITE_IOERR"),
    *("SQLITE_CANTOPEN", "EMFILE", "ENFILE", "EIO"),
)


class SqliteEngine(Pool):
    """One node's connections to a SQLite file; see `Engine`."""

    def __init__(self, location: StoreLocation) -> None:
        if sqlite3.sqlite_version_info < OLDEST:
            raise ConfigError(
                f"a store needs SQLite 3.37 or later, and this Python has "
                f"{sqlite3.sqlite_version}; use a newer Python, or PostgreSQL"
            )
        file, dialect = _File(location.target), Dialect("sqlite", location.prefix)
        super().__init__(lambda: _SqliteConnection(file, dialect), transactions=1)
        self._file = file
        self._polls = trio.CapacityLimiter(1)  # a disk that hangs costs one thread

    @property
    def path(self) -> str:
        """The real path of the file, as it was resolved at the start."""
        return str(self._file.path)

    async def run_alone(self, work: Callable[[Transaction], object]) -> None:
        """Make one attempt at work that keeps all writers waiting for long."""

        def announced(transaction: Transaction) -> None:
            with self._file.building():
                work(transaction)

        await self.run(announced, "transaction", Attempt())

    async def has_built(self, within: float) -> bool:
        """Return whether any process has been in `run_alone` in the last `within` seconds."""
        return await trio.to_thread.run_sync(
            self._file.has_built, within, abandon_on_cancel=True, limiter=self._polls
        )

    async def listen(self, deliver: Callable[[str], None]) -> None:
        """Return at once, because SQLite cannot send notices to other processes."""


def run_work(
    connection: sqlite3.Connection,
    dialect: Dialect,
    work: Callable[[Transaction], R],
    mode: Mode,
    attempt: Attempt,
) -> R:
    """Run work on an open connection, and commit; roll back if it raises."""
    transaction = Transaction(
        dialect, lambda text, values: connection.execute(text, values).fetchall()
    )
    if mode in READS:
        return work(transaction)
    connection.execute("begin immediate")
    try:
        result = work(transaction)
        attempt.before_commit()
        connection.execute("commit")
    finally:
        if connection.in_transaction:
            connection.execute("rollback")
    if transaction.erases:
        [(is_busy, *_)] = connection.execute("pragma wal_checkpoint(truncate)")
        transaction.is_log_kept = bool(is_busy)
    return result


class _File:
    """The path of the database, and the identity of the file that was there at the start."""

    def __init__(self, path: str) -> None:
        self.path = Path(os.path.realpath(path))  # one lock for all symbolic links
        self._first: os.stat_result | None = None

    def check(self) -> os.stat_result:
        """Return the file's status; raise `Unavailable` if the file is gone or was replaced.

        The first call creates the file if it does not exist.
        """
        if self._first is None:
            self._first = self._create()
        try:
            found = self.path.stat()
        except FileNotFoundError:
            found = None
        if found is None or not os.path.samestat(found, self._first):
            raise Unavailable(
                "the file was moved, deleted or replaced; put it back, or restart the "
                "node"
            )
        return found

    def _create(self) -> os.stat_result:
        path = self.path
        if not path.parent.is_dir():
            raise StoreError(f"the store {path} has no folder; create {path.parent}")
        # Closing any descriptor of a file drops all of this process's locks on that file.
        # So no other node in this process may go on to open the database until this
        # descriptor is closed.
        with _registry_lock:
            if not path.exists():
                os.close(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600))
        if not path.is_file():
            raise StoreError(f"the store {path} is not a file; give the path of a file")
        if not os.access(path, os.R_OK | os.W_OK):
            raise PermissionError(errno.EACCES, "this user cannot write to the file")
        return path.stat()

    @contextmanager
    def building(self) -> Iterator[None]:
        """Lock the file that signals an index build, and touch the file at the end."""
        lock_file = self.open_beside("build")
        try:
            fcntl.flock(lock_file.fileno(), fcntl.LOCK_EX)
            yield
            os.utime(lock_file.fileno())
        finally:
            os.close(lock_file.fileno())

    def has_built(self, within: float) -> bool:
        """Return whether a build is running, or has ended in the last `within` seconds."""
        try:
            number = os.open(f"{self.path}-build", os.O_RDONLY | os.O_NOFOLLOW)
        except OSError:
            return False
        try:
            fcntl.flock(number, fcntl.LOCK_SH | fcntl.LOCK_NB)
            # Unlock explicitly, since a forked child may share the descriptor.
            fcntl.flock(number, fcntl.LOCK_UN)
            return abs(time.time() - os.fstat(number).st_mtime) < within
        except OSError as error:
            return isinstance(error, BlockingIOError)
        finally:
            os.close(number)

    def open_beside(self, suffix: str) -> Descriptor:
        """Open a lock file next to the database, creating it with the database's mode.

        If this process runs as root, the file also gets the database's owner.
        """
        found = self.check()
        flags = os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW
        with _registry_lock:
            number = os.open(
                f"{self.path}-{suffix}", flags, stat.S_IMODE(found.st_mode)
            )
            opened = Descriptor(number)
            keep_from_children(opened)
        made = os.fstat(number)
        if os.geteuid() == made.st_uid == 0 != found.st_uid and made.st_nlink == 1:
            os.fchown(number, found.st_uid, found.st_gid)  # as SQLite does for its log
        return opened


class _SqliteConnection:
    """A connection to the file; see `pool.PooledConnection`."""

    def __init__(self, file: _File, dialect: Dialect) -> None:
        self._file = file
        self._dialect = dialect
        self._clock = MachineClock()
        self._open: sqlite3.Connection | None = None
        self._lock_file: Descriptor | None = None
        self.in_use = threading.Lock()
        with _registry_lock:
            _connections.add(self)

    def run(self, work: Callable[[Transaction], R], mode: Mode, attempt: Attempt) -> R:
        try:
            with nullcontext() if mode in READS else self._write_lock():
                attempt.check()
                self._file.check()
                with self.in_use:
                    self._open = self._open or self._connect()
                    # Read the clock once outside of SQL. If it fails inside a statement,
                    # SQLite hides the error's cause.
                    self._clock.now()
                    result = run_work(self._open, self._dialect, work, mode, attempt)
            if mode not in READS:
                self._file.check()  # a commit to a file that is gone does not count
        except (sqlite3.Error, OSError) as error:
            raise self._handle_error(error, attempt) from error
        return result

    def sever(self) -> None:
        """Do nothing: neither `flock` nor a disk can be interrupted."""

    def close(self) -> None:
        with self._write_lock() if self._lock_file else nullcontext(), self.in_use:
            self.disconnect()
        if self._lock_file is not None:
            os.close(self._lock_file.fileno())
            self._lock_file = None

    def disconnect(self) -> None:
        """Close SQLite's connection; the caller holds `in_use`."""
        if self._open is not None:
            self._open.close()
            self._open = None

    @contextmanager
    def _write_lock(self) -> Iterator[None]:
        self._lock_file = self._lock_file or self._file.open_beside("turn")
        number = self._lock_file.fileno()
        fcntl.flock(number, fcntl.LOCK_EX)
        try:
            yield
        finally:
            fcntl.flock(number, fcntl.LOCK_UN)

    def _connect(self) -> sqlite3.Connection:
        made = sqlite3.connect(
            f"{self._file.path.as_uri()}?mode=rw",
            timeout=BUSY_WAIT,
            isolation_level=None,
            check_same_thread=False,
            uri=True,
        )
        try:
            made.execute("pragma journal_mode = wal").fetchall()
            made.execute("pragma synchronous = full")
            # On macOS, a plain fsync does not flush the drive's cache.
            made.execute("pragma fullfsync = on")
            # `secure_delete` is always on, and not only for erasures, because pages that
            # earlier updates have freed would still hold older values. It adds at most 3 %
            # to a durable call with a state of up to 100 kB.
            made.execute("pragma secure_delete = on").fetchall()
            made.create_function("wall_clock", 0, lambda: int(wall_time() * 1e6))
            made.create_function("lease_clock", 0, self._clock.now)
        except BaseException:
            made.close()
            raise
        return made

    def _handle_error(self, error: Exception, attempt: Attempt) -> Exception:
        if isinstance(error, OSError):
            name = errno.errorcode.get(error.errno or 0, "")
        else:
            name = getattr(error, "sqlite_errorname", "")
        store = f"the store {self._file.path}"
        if name == "SQLITE_FULL":
            attempt.in_doubt = False  # the commit record was not written
        if name.startswith(_FULL):
            return StoreFull(f"{store} is full: {error}; make room on its disk")
        if name.startswith(_READ_ONLY):
            return StoreReadOnly(
                f"{store} is read-only: {error}; let this user write to the file and "
                "its folder"
            )
        if name.startswith(_TRANSIENT):
            return Unavailable(str(error))
        if name.startswith(("SQLITE_NOTADB", "SQLITE_CORRUPT")):
            return StoreError(f"{store}: {error}; check the path, or restore a backup")
        return StoreError(f"{store}: {error}")


_connections: WeakSet[_SqliteConnection] = WeakSet()
_registry_lock = threading.Lock()
_locked_for_fork: list[_SqliteConnection] = []


def _before_fork() -> None:
    _registry_lock.acquire()
    for connection in list(_connections):
        connection.in_use.acquire()
        _locked_for_fork.append(connection)
        # Closing needs no write lock here, because SQLite checkpoints at a close only if no
        # other connection is open.
        connection.disconnect()


def _after_fork() -> None:
    while _locked_for_fork:
        _locked_for_fork.pop().in_use.release()
    _registry_lock.release()


os.register_at_fork(
    before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork
)
