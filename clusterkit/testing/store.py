"""The simulated store: SQLite in memory, in virtual time, with faults by seed.

It runs the same SQL as a file does, but in the event loop, because virtual time does not
wait for threads. A commit that is on its way when its caller gives up or crashes may
still take effect.
"""

from __future__ import annotations

import sqlite3
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Final, TypeVar

import trio

from clusterkit.errors import ConfigError, DecodeError, StoreError, StoreFull
from clusterkit.names import Duration, to_seconds
from clusterkit.store.dialect import Dialect
from clusterkit.store.engine import READS, Attempt, Unavailable
from clusterkit.store.sqlite.engine import run_work
from clusterkit.store.tasks.record_rows import task_name
from clusterkit.store.tasks.step_rows import FAILING, STUCK, parse_id, parse_step

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from random import Random

    from sqlalchemy.ext.asyncio import AsyncEngine

    from clusterkit.store.engine import ClockUser, Mode, Row, Transaction
    from clusterkit.store.location import StoreLocation
    from clusterkit.testing.app_database import AppDatabase
    from clusterkit.testing.host import MemoryTransport

R = TypeVar("R")

LATENCY: Final = 0.002
"""Virtual seconds that a request takes by default, plus up to as much again."""


class MemoryStore:
    """The database of a simulation, and its faults; `sim.store(…)` returns it.

    It outlives the crashes of all nodes. Partitions of the network do not affect it.
    """

    def __init__(
        self, rng: Random, wall: Callable[[], float], trace: Callable[[str], None]
    ) -> None:
        self._rng = rng
        self._trace = trace
        self._latency = self._spread = LATENCY
        self._failures = self._losses = self._ahead = 0.0
        self._late = self._most_late = 0.0
        self._is_full = False
        self._row_time = 0.0
        self._written = 0  # the rows so far, which are all worked off at `_free_at`
        self._free_at = -inf
        # By host, and under None for all others: whether the outage is silent, or None.
        self._outages: dict[str | None, bool | None] = {}
        self._changed = trio.lowlevel.ParkingLot()
        self._listeners: dict[MemoryEngine, Callable[[str], None]] = {}
        self._app: AppDatabase | None = None
        self._connection = sqlite3.connect(":memory:", isolation_level=None)
        define = self._connection.create_function
        define("wall_clock", 0, lambda: round((wall() + self._ahead) * 1e6))
        define("lease_clock", 0, lambda: round(trio.current_time() * 1e6))
        define("randomblob", 1, rng.randbytes)

    def __repr__(self) -> str:
        return f"<MemoryStore latency={self._latency:g}>"

    def latency(self, seconds: Duration, *, spread: Duration = 0.0) -> None:
        """Let each request take `seconds`, plus a random time of up to `spread`."""
        seconds, spread = to_seconds(seconds), to_seconds(spread)
        if not (seconds >= 0 and spread >= 0):
            raise ConfigError(f"a latency must be 0 or more, not {seconds} + {spread}")
        self._latency, self._spread = seconds, spread
        self._trace(f"the store takes {seconds:g} s, and up to {spread:g} s more")

    def capacity(self, rows_per_second: float | None) -> None:
        """Let the store write at most `rows_per_second`; None or `inf` lifts that.

        The writes of all nodes form one queue, and reads skip that queue. A write takes
        effect when it arrives, but is answered only when the store has worked off its rows.
        If its node gives up or crashes before that, the outcome is unknown to the node, and
        the rows still take their time. A new capacity also applies to the writes in the
        queue.

        A durable call usually writes two rows: the state and the answer.

        Raises:
            ConfigError: The capacity is not above 0. Use `down` for a store that hangs.
        """
        rate = inf if rows_per_second is None else rows_per_second
        if not rate > 0:
            raise ConfigError(f"a capacity must be above 0 or None, not {rate!r}")
        if (rest := self._free_at - trio.current_time()) > 0:
            self._free_at += rest / self._row_time / rate - rest
        self._row_time = 1 / rate
        if rate == inf:
            self._free_at = -inf
        self._changed.unpark_all()
        self._trace(f"the store writes {rate:g} rows a second")

    def down(self, host: str | None = None, *, silent: bool = False) -> None:
        """Begin an outage.

        Args:
            host: The host that cannot reach the store; None for all.
            silent: Whether requests hang instead of being refused.
        """
        self._set_outage(host, silent=silent)
        self._trace(f"the store is down for {host or 'all'}")

    def up(self, host: str | None = None) -> None:
        """End the outage for one `host`, or for all."""
        self._set_outage(host, silent=None)
        self._trace(f"the store is up for {host or 'all'}")

    def fail_requests(self, p: float) -> None:
        """Let each request fail with probability `p`, before it takes effect."""
        self._failures = _probability(p)
        self._trace(f"the store fails {p:g} of its requests")

    def lose_answers(self, p: float) -> None:
        """Lose each answer with probability `p`, after its request has taken effect."""
        self._losses = _probability(p)
        self._trace(f"the store loses {p:g} of its answers")

    def delay_commits(self, p: float, *, up_to: Duration = 30.0) -> None:
        """Hold each commit back with probability `p`, while its node sees a failure.

        The commit arrives all the same, perhaps after its node has tried again, given up or
        crashed. In production, that can happen to a statement that waits in the queue of a
        proxy. This applies to saves of values and to the commits of durable entities, which
        are one statement each.

        Args:
            p: The probability.
            up_to: Most seconds until the commit arrives. `heal` does not shorten them.
        """
        seconds = to_seconds(up_to)
        if not 0 <= seconds < inf:
            raise ConfigError(f"a delay must be 0 or more and finite, not {seconds}")
        self._late, self._most_late = _probability(p), seconds
        self._trace(f"the store gets {p:g} of its commits up to {seconds:g} s late")

    def fill(self) -> None:
        """Fill the disk: writes raise `StoreFull` until `heal`, and reads go on."""
        self._is_full = True
        self._trace("the store is full")

    def set_clock(self, ahead: Duration) -> None:
        """Set the database's wall clock `ahead` by seconds; leases do not use it."""
        self._ahead = ahead = to_seconds(ahead)
        self._trace(f"the clock of the store is {ahead:+g} s off")

    def heal(self) -> None:
        """End all faults of requests and make room; latency, capacity and clock stay."""
        self._failures = self._losses = self._late = 0.0
        self._is_full = False
        self._set_outage(None, silent=None)
        self._trace("the store is healed")

    def execute(self, sql: str, /, **parameters: object) -> list[Row]:
        """Run `sql` directly on the store's SQLite database, and return its rows.

        `parameters` fill the statement's named placeholders, such as `:key`. The statement
        runs at once: the store's simulated latency and faults do not apply to it.
        """
        return self._connection.execute(sql, parameters).fetchall()

    def engine(self) -> AsyncEngine:
        """Return an engine of SQLAlchemy for your own tables, on SQLite in memory.

            sessions = async_sessionmaker(sim.store("db").engine())

        All nodes may share it, and a test on trio uses it through `aio.run`. Each statement
        takes the store's `latency`, so a crash can happen between two statements, and rolls their
        transaction back. The store's other faults do not affect this engine, and `execute`
        does not see its tables. A post through `aio.using` reaches this store with the
        commit. A statement can read the views `ck_entity` and `ck_entity_log`, but a view
        of your own cannot.

        A transaction that has written makes all others wait, for up to 60 s.

        Raises:
            ConfigError: SQLAlchemy or aiosqlite is not installed.
        """
        if self._app is None:
            try:
                from clusterkit.testing.app_database import AppDatabase  # noqa: PLC0415

                self._app = AppDatabase(self._connection, self._delay)
            except ImportError as error:
                raise ConfigError(
                    f"engine() lacks a library: {error}; run "
                    "`pip install 'sqlalchemy[asyncio]' aiosqlite`"
                ) from error
        return self._app.engine

    def close(self) -> None:
        """Free the database; a simulation does that at its end."""
        if self._app is not None:
            self._app.close()
        self._connection.close()

    def _failing_tasks(self) -> Iterator[str]:
        """Describe some stuck tasks and failing steps, for the error of a test."""
        tables = "select name from sqlite_master where name glob '*answer'"
        for (table,) in self.execute(tables):
            query = (
                f"select kind, key, t.name, a.id, a.data from {table} a "  # noqa: S608
                f"join {table.removesuffix('answer')}task t using (kind, key) "
                f"where expires = {FAILING} and a.id glob 's' || t.id || '+*' limit 5"
            )
            with suppress(sqlite3.Error, DecodeError):  # a test may damage its store
                for kind, key, task, row_id, data in self.execute(query):
                    name, step = parse_id(row_id)[1], parse_step(data)
                    what = (
                        "is stuck" if name == STUCK else f"fails in the step {name!r}"
                    )
                    parts = (
                        what,
                        step.notes.at,
                        step.error_type,
                        step.error_message,
                    )
                    text = ": ".join(filter(None, parts))
                    yield f"the task {task_name(task)} of {kind}/{key} {text}"

    def _set_outage(self, host: str | None, *, silent: bool | None) -> None:
        if host is None:
            self._outages.clear()
        self._outages[host] = silent
        self._changed.unpark_all()

    def _outage(self, host: MemoryTransport) -> bool | None:
        return self._outages.get(host.name, self._outages.get(None))

    def _serves(self, host: MemoryTransport) -> bool:
        return self._outage(host) is None and not self._is_full and self._failures < 1

    async def _reach(self, host: MemoryTransport) -> None:
        while self._outage(host):
            await self._changed.park()
        if self._outage(host) is not None or not host.alive:
            raise Unavailable("the simulated store cannot be reached")

    def _delay(self) -> float:
        return (self._latency + self._rng.uniform(0, self._spread)) / 2

    async def _travel(self) -> None:
        await trio.sleep(self._delay())

    async def _run(
        self,
        engine: MemoryEngine,
        work: Callable[[Transaction], R],
        mode: Mode,
        attempt: Attempt,
    ) -> R:
        await trio.lowlevel.checkpoint()
        await self._reach(engine.host)
        try:
            await self._travel()
        except trio.Cancelled:
            attempt.in_doubt = mode not in READS
            if attempt.in_doubt and self._rng.random() < 0.5:
                self._commit_unseen(engine, work, mode)
            raise
        await self._reach(engine.host)
        if mode == "save" and self._late and self._rng.random() < self._late:
            attempt.in_doubt = True
            seconds = self._rng.uniform(0, self._most_late)
            trio.lowlevel.spawn_system_task(self._commit_late, engine, work, seconds)
            raise Unavailable("the simulated connection has ended during a commit")
        if self._rng.random() < self._failures:
            raise Unavailable("the simulated request has failed")
        result = self._commit(engine, work, mode, attempt)
        is_lost = self._rng.random() < self._losses
        if self._row_time and mode not in READS:
            await self._work_off(self._written)
        await self._travel()
        await self._reach(engine.host)
        if is_lost:
            raise Unavailable("the simulated answer was lost")
        return result

    async def _work_off(self, rows: int) -> None:
        """Wait until the store has worked off its first `rows`."""
        while self._row_time:
            due = self._free_at - (self._written - rows) * self._row_time
            with trio.move_on_at(due) as scope:
                await self._changed.park()
            if scope.cancelled_caught:
                return

    async def _commit_late(
        self,
        engine: MemoryEngine,
        work: Callable[[Transaction], object],
        seconds: float,
    ) -> None:
        await trio.sleep(seconds)
        self._trace(f"a commit of {engine.host.name} arrives {seconds:.3f} s late")
        self._commit_unseen(engine, work, "save")

    def _commit_unseen(
        self, engine: MemoryEngine, work: Callable[[Transaction], object], mode: Mode
    ) -> None:
        with suppress(Exception):  # nobody waits for the outcome
            self._commit(engine, work, mode, Attempt())

    def _commit(
        self,
        engine: MemoryEngine,
        work: Callable[[Transaction], R],
        mode: Mode,
        attempt: Attempt,
    ) -> R:
        connection, store = self._connection, f"the store {engine.location}"

        def with_room(transaction: Transaction) -> tuple[R, list[str]]:
            before = connection.total_changes
            result = work(transaction)
            if rows := connection.total_changes - before:
                if self._is_full:
                    raise StoreFull(f"{store} is full; make room on its disk")
                if self._row_time:
                    begin = max(self._free_at, trio.current_time())
                    self._free_at = begin + rows * self._row_time
                    self._written += rows
            return result, transaction.notices

        try:
            result, notices = run_work(
                connection, engine.dialect, with_room, mode, attempt
            )
        except sqlite3.Error as error:
            raise StoreError(f"{store}: {error}") from error
        for notice in notices:
            for other, deliver in self._listeners.items():
                if other is not engine and self._outage(other.host) is None:
                    deliver(notice)
        return result

    async def _listen(
        self, engine: MemoryEngine, deliver: Callable[[str], None]
    ) -> None:
        self._listeners[engine] = deliver
        try:
            await trio.sleep_forever()
        finally:
            del self._listeners[engine]


class MemoryEngine:
    """One process's access to a `MemoryStore`; see `Engine`.

    Attributes:
        clock_users: The parts of its node that follow the store's clock.
    """

    def __init__(
        self, store: MemoryStore, location: StoreLocation, host: MemoryTransport
    ) -> None:
        self._store = store
        self.location = location
        self.host = host
        self.clock_users: list[ClockUser] = []
        schema = location.schema and f"{location.schema}__"
        self.dialect = Dialect("sqlite", schema + location.prefix)

    async def run(
        self, work: Callable[[Transaction], R], mode: Mode, attempt: Attempt
    ) -> R:
        """Make one attempt; see `Engine.run`."""
        return await self._store._run(self, work, mode, attempt)  # noqa: SLF001

    async def listen(self, deliver: Callable[[str], None]) -> None:
        """Pass on the notices of other nodes, if the location is a PostgreSQL URL."""
        if self.location.engine == "postgresql":
            await self._store._listen(self, deliver)  # noqa: SLF001

    async def aclose(self) -> None:
        """Forget the parts of its node; there is no connection."""
        self.clock_users.clear()

    def waits(self) -> Iterator[tuple[ClockUser, float]]:
        """Yield the parts that can use the store, each with the seconds until it is due."""
        store = self._store
        if self.host.alive and store._serves(self.host):  # noqa: SLF001
            for user in self.clock_users:
                yield user, store._commit(self, user.until_due, "read", Attempt())  # noqa: SLF001


def _probability(p: float) -> float:
    if not 0 <= p <= 1:
        raise ConfigError(f"a probability must be 0 to 1, not {p!r}")
    return p
