"""`Engine`: the interface between the store and SQLite, PostgreSQL or the simulator.

An engine makes one attempt at a piece of work. Time limits and retries are in
`database`. This module imports no driver.
"""

from __future__ import annotations

from abc import abstractmethod
from functools import partial
from typing import (
    TYPE_CHECKING,
    Any,
    Final,
    Generic,
    Literal,
    Protocol,
    TypeAlias,
    TypeVar,
)

from clusterkit.errors import ConfigError, not_installed
from clusterkit.store.dialect import Dialect

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.store.location import StoreLocation
    from clusterkit.store.time_limit import TimeLimit

R = TypeVar("R")

Row: TypeAlias = "tuple[Any, ...]"
_Execute: TypeAlias = "Callable[[str, dict[str, Any]], list[Row]]"

Mode: TypeAlias = Literal["read", "background", "poll", "save", "transaction"]
"""How a piece of work runs. Each mode has its own quota of connections, so no mode waits
for a connection that another mode is using.

`read` only reads, and each statement sees the latest commit. `background` is a read that no
actor call waits for. `poll` is a background read that looks for work to do. It has its own
mode so that it does not queue behind the query for a metric or a listing.

`transaction` is one transaction. `save` is also one transaction, but on PostgreSQL it must
be a single statement. Without a pooler, that statement takes one round trip, and the server
holds no lock while it waits for this node. The result of a `save` must be truthy only if
the save has written something.
"""

BACKGROUND: Final = ("background", "poll")
READS: Final = ("read", *BACKGROUND)


class Unavailable(Exception):
    """An attempt has failed, and another one may succeed."""


class ReadOnly(Unavailable):
    """The server is set to take no writes, as it may be during a switchover."""


class LoginFailed(Unavailable):
    """The server refuses a login, or no password is available. The message has the remedy."""


class Query(Generic[R]):
    """A read or a save that is one statement on PostgreSQL, and has no other effect.

    The engine may call `statement` and `result` instead of calling the query itself. Both
    methods may run in the node's thread, so they must not block.
    """

    __slots__ = ()

    @abstractmethod
    def __call__(self, transaction: Transaction, /) -> R:
        """Run it on any engine."""

    def statement(self, dialect: Dialect) -> tuple[str, dict[str, Any]] | None:
        """Return the text and the parameters; None if it needs no statement."""
        try:
            self(Transaction(dialect, _capture_statement))
        except _Held as held:
            return held.args[0], held.args[1]
        return None

    def result(self, dialect: Dialect, rows: list[Row], /) -> R:
        """Return the result for the rows of the statement."""
        return self(Transaction(dialect, lambda _text, _parameters: rows))


class OneStatement(partial[R], Query[R]):
    """Turns a function that calls `execute` once into a `Query`.

    The function may run twice. The first run stops at `execute`, to obtain the statement.
    In the second run, `execute` returns the statement's rows.
    """

    __slots__ = ()


class _Held(Exception):
    """Stops a function at its `execute`. The arguments are the SQL and its parameters."""


def _capture_statement(text: str, parameters: dict[str, Any]) -> list[Row]:
    raise _Held(text, parameters)


class GivenUp(Unavailable):
    """The task has stopped waiting for the attempt. The database may be perfectly well."""


class Attempt:
    """The state of one attempt, shared by the waiting task and the thread that does the work.

    Attributes:
        given_up: Whether the task no longer waits.
        in_doubt: Whether the work may have been committed.
        follows_doubt: Whether an earlier attempt may have been committed. A transaction
            then waits for the standby, even if it writes nothing.
        replicated_epoch: The last epoch in which a write is known to have reached the
            standby; see `database`. If the current epoch is another one, a transaction
            waits for the standby as with `follows_doubt`. None turns this check off.
        delay: What the attempt waits for, if that is known.
        limit: The `TimeLimit` of the attempt's request, if that limit may still need to be
            armed.
    """

    __slots__ = (
        "delay",
        "follows_doubt",
        "given_up",
        "in_doubt",
        "limit",
        "replicated_epoch",
    )

    def __init__(self, *, follows_doubt: bool = False) -> None:
        self.follows_doubt = follows_doubt
        self.given_up = False
        self.in_doubt = False
        self.replicated_epoch: object = None
        self.delay: Unavailable | None = None
        self.limit: TimeLimit | None = None

    def before_wait(self) -> None:
        """Arm the time limit, so that it can interrupt the next wait.

        An engine that uses `pool.Exchange` must call this before every wait, except for the
        first wait of an exchange.
        """
        if self.limit is not None:
            self.limit.arm()

    def check(self) -> None:
        """Raise `Unavailable` if the attempt was given up."""
        if self.given_up:
            raise GivenUp("the attempt was given up")

    def before_commit(self) -> None:
        """Record that the commit comes next. Raise `Unavailable` if the attempt was given up."""
        # The order matters, because the task sets `given_up` first and then reads
        # `in_doubt`. So either this thread sees `given_up`, or the task sees `in_doubt`.
        self.in_doubt = True
        self.check()


class Transaction:
    """Runs the statements of one piece of work.

    Attributes:
        dialect: The SQL of the engine.
        notices: What `notify` was given, each as "topic payload".
        erases: Whether the deleted data must leave no copy behind. SQLite then empties its
            write-ahead log after the commit.
        is_log_kept: Whether a reader has kept SQLite from emptying its write-ahead log.
    """

    def __init__(
        self, dialect: Dialect, execute: _Execute, by_index: _Execute | None = None
    ) -> None:
        self.dialect = dialect
        self.notices: list[str] = []
        self.erases = self.is_log_kept = False
        self._execute = execute
        self._by_index = by_index or execute

    def execute(self, template: str, /, **parameters: Any) -> list[Row]:
        """Run one statement, and return all its rows; `dialect` describes templates."""
        return self._execute(self.dialect.render(template), parameters)

    def execute_by_index(self, template: str, /, **parameters: Any) -> list[Row]:
        """Run a statement like `execute`, with plain index scans where they are possible.

        Use this for a table whose rows are short-lived. PostgreSQL's sequential and bitmap
        scans visit dead rows until the next vacuum. A plain index scan marks the dead rows
        that it meets, and later scans skip them.
        """
        return self._by_index(self.dialect.render(template), parameters)

    def within(self, schema: str) -> Transaction:
        """Return this transaction with a dialect that names a schema."""
        quoted = schema.replace('"', '""')
        dialect = Dialect(self.dialect.engine, self.dialect.prefix, quoted)
        return Transaction(dialect, self._execute)

    def notify(self, topic: str, payload: str) -> None:
        """Tell the listeners of a topic, after the commit; see `Database.listen`.

        Args:
            topic: One word.
            payload: Text of less than 7,900 bytes.
        """
        self.notices.append(f"{topic} {payload}")


class Engine(Protocol):
    """One node's access to a database."""

    async def run(
        self, work: Callable[[Transaction], R], mode: Mode, attempt: Attempt
    ) -> R:
        """Run `work` once, and commit; roll back if it raises.

        Raises:
            Unavailable: Another attempt may succeed.
            StoreError: The database refuses the work.

        Cancellation:
            Returns at once. `attempt` says whether the work may be committed.
        """
        ...

    async def listen(self, deliver: Callable[[str], None]) -> None:
        """Pass on the notices of other nodes; return if the engine has none.

        Raises:
            Unavailable: The connection has ended.
        """
        ...

    async def aclose(self) -> None:
        """Close all connections. If it is cancelled, they close in the background."""
        ...


class ClockUser(Protocol):
    """A part of a node that waits for a time on the store's clock, or estimates that time.

    Only a simulation calls these methods, for `sim.skip`; see `Database.add_clock_user`.
    """

    def until_due(self, transaction: Transaction) -> float:
        """Return the seconds until it has work; 0 or less while it has some."""
        ...

    def clock_skipped(self, seconds: float) -> None:
        """Correct its readings, and look for work: the clock has jumped ahead."""
        ...


def unfit_psycopg(cause: str) -> ConfigError:
    """Return the error for a psycopg whose undocumented parts have changed."""
    return ConfigError(
        f"the store does not work with this version of psycopg: {cause}; upgrade "
        "clusterkit, or install psycopg 3.2 or 3.3"
    )


def real_engine(location: StoreLocation, timeout: float) -> Engine:
    """Import the driver, and return an engine that has no connection yet.

    Raises:
        ConfigError: The driver is missing or unfit, or refuses the URL.
    """
    if location.engine == "sqlite":
        from clusterkit.store.sqlite.engine import SqliteEngine  # noqa: PLC0415

        return SqliteEngine(location)
    try:
        from clusterkit.store.postgres import PostgresEngine  # noqa: PLC0415
    except ImportError as error:  # also if psycopg finds no libpq
        if (error.name or "").startswith("psycopg."):
            raise unfit_psycopg(str(error)) from error
        purpose = "a store in PostgreSQL"
        raise not_installed(purpose, "psycopg", "psycopg-binary") from error
    return PostgresEngine(location, timeout)
