"""`Log`, a list that belongs to a durable entity and may grow without limit.

This is only what users write. `durable.logs` runs it.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import cached_property
from inspect import getattr_static
from typing import (
    TYPE_CHECKING,
    Any,
    Final,
    Generic,
    Never,
    Self,
    TypeVar,
    cast as typed,
    overload,
)

from clusterkit.actors.callables import is_async
from clusterkit.actors.no_process import NoProcess
from clusterkit.actors.secrecy import is_secret
from clusterkit.clock import EPOCH
from clusterkit.errors import ConfigError, DecodeError
from clusterkit.errors.refused_input import out_of_range
from clusterkit.frozen import frozen
from clusterkit.values.classes.annotated_classes import Annotation
from clusterkit.values.classes.class_codecs import Conversion
from clusterkit.values.classes.registration import (
    register_annotation,
    register_conversion,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from clusterkit.actors.durable import DurableBackend, DurableEntity
    from clusterkit.actors.server import GenServer
    from clusterkit.values.rows.entry import EntryCodec

T = TypeVar("T")

MAX_LIMIT: Final = 1_000
"""The most entries that one read returns."""

MAX_NAME: Final = 200
"""The most bytes of the name of a log."""

MAX_VERSION: Final = 1_000_000
"""The highest version of a state or an entry."""


@frozen
class LogEntry(Generic[T]):
    """An entry of a `Log`.

    Attributes:
        number: Its place in the log. Numbers begin at 1, and have no gaps.
        at: When it was appended, in UTC and by the store's clock.
        value: A copy of what was appended. A change of the copy is not saved.
    """

    number: int
    at: datetime
    value: T


# This lets a handler return entries. The prefix leaves the plain name to applications.
register_conversion(
    LogEntry,
    "clusterkit.LogEntry",
    Conversion(
        lambda e: [e.number, e.at, e.value], lambda fields, _: LogEntry(*fields[:3])
    ),
)


class Log(Generic[T]):
    """Gives each entity of a `DurableEntity` class an append-only list of any length.

        class Chat(DurableEntity[Talk], kind="chat"):
            history = Log(Line)

            @call
            def say(self, line: Line) -> int:
                return self.history.append(line)

            @call(read_only=True)
            async def context(self) -> list[Line]:
                return [entry.value for entry in await self.history.read(limit=20)]

    Each entry is a row of the store. So neither an append nor the start of the entity takes
    longer as the log grows. In a handler, `self.history` is a `BoundLog`. Other code reads
    the log with `ActorRef.read`. Deleting the entity deletes its logs.

    The store knows a log by the name of its attribute, so keep that name. If an entity has
    stored entries of a log that its class no longer declares, those entries stay. The host
    warns about them with `log_unknown`, provided that one of its classes declares a log. If
    the class declares a new log instead, that looks like a rename, and the entity does not
    load. To retire a log, trim all its entries first.

    If `init` appends to the log of a new or deleted key, such as a greeting, the entry is
    stored only with a later message. Until then, `ActorRef.read` and the snapshots of feeds
    do not show it.

    If `init` moves a list from the state into a log, do that at its top, so that `entity
    check` reaches the move and finds the entities that would fail to start. Each entry gets
    the time of the move. A list that exceeds the limits of `BoundLog.append` needs several
    runs of a handler.

    Args:
        entry_type: The type of an entry: anything that `DurableEntity.state` can be. For a
            union, type checkers need an annotation: `events: Log[A | B] = Log(A | B)`.
        version: Numbers the form of an entry, from 1. A log with a lower version cannot
            read the entries that this one writes.
        migrate: Returns a stored entry in the form of the next version, as
            `DurableEntity.migrate` does for a state. It runs whenever an older entry is read.

    Attributes:
        name: The name of its attribute.
        version: The version that it writes.
    """

    @overload
    def __init__(
        self,
        entry_type: type[T],
        /,
        *,
        version: int = 1,
        migrate: Callable[[Any, int], Any] | None = None,
    ) -> None: ...
    @overload
    def __init__(
        self: Log[Any],
        entry_type: object,
        /,
        *,
        version: int = 1,
        migrate: Callable[[Any, int], Any] | None = None,
    ) -> None: ...
    def __init__(
        self,
        entry_type: object,
        /,
        *,
        version: int = 1,
        migrate: Callable[[Any, int], Any] | None = None,
    ) -> None:
        given: object = migrate
        if given is not None and (not callable(given) or is_async(given)):
            raise ConfigError(
                f"migrate must be a plain function of (old, version), not {migrate!r:.100}"
            )
        self.name: str = ""
        self.version: int = checked_version("a log", version)
        self._entry_type = entry_type
        self._migrate = migrate
        self._owner: type = object
        self._is_secret = False

    def __repr__(self) -> str:
        return f"<Log {self._owner.__name__}.{self.name}>"

    def __set_name__(self, owner: type, name: str) -> None:
        if not self.name:
            self._owner, self.name = owner, name
            register_annotation(Annotation.of_class(self._entry_type, owner))

    @overload
    def __get__(self, entity: None, owner: type, /) -> Self: ...
    @overload
    def __get__(self, entity: DurableEntity[Any], owner: type, /) -> BoundLog[T]: ...
    def __get__(
        self, entity: DurableEntity[Any] | None, owner: type, /
    ) -> Self | BoundLog[T]:
        if entity is None:
            return self
        if self.name not in logs_of(owner):
            raise ConfigError(
                f"{owner.__name__} cannot have this Log: declare it in the body of a "
                "subclass of DurableEntity"
            )
        return BoundLog(entity, self.name)

    def __set__(self, entity: object, value: Never, /) -> None:
        raise AttributeError(
            f"{type(entity).__name__}.{self.name} is a Log, and cannot be assigned; "
            "change it with append and trim"
        )

    @cached_property
    def _codec(self) -> EntryCodec:
        return self._new_codec(self._owner)

    def _new_codec(self, cls: type) -> EntryCodec:
        from clusterkit.values.rows.entry import EntryCodec  # noqa: PLC0415 - slow to import

        codec = EntryCodec(
            self._entry_type,
            self._owner,
            self.version,
            self._migrate,
            is_secret=self._is_secret,
        )
        codec.name = f"{cls.__name__}.{self.name}"
        return codec


class BoundLog(Generic[T]):
    """The `Log` of one entity. Use it only where you may use `DurableEntity.state`."""

    __slots__ = ("_entity", "_name")

    def __init__(self, entity: DurableEntity[Any], name: str) -> None:
        self._entity = entity
        self._name = name

    def __repr__(self) -> str:
        return f"<BoundLog {type(self._entity).__name__}.{self._name}>"

    @property
    def last_number(self) -> int:
        """The number of the last entry that was appended; 0 for a new log."""
        return self._backend().logs_for(self._entity).last_number(self._name)

    def append(self, value: T, /) -> int:
        """Append a copy of `value` in the current transaction; return the entry's number.

            number = self.history.append(line)

        If the transaction is rolled back, so is the append. The first append also writes
        the entity's state to the store.

        Raises:
            EncodeError: The value does not fit the log's type, or has more than 1 MiB of
                JSON. Or this transaction has appended 100,000 entries or 32 MiB already.
            RuntimeError: The handler is read-only.
        """
        logs = self._backend().logs_for(self._entity)
        data = entry_codec(type(self._entity), self._name).encode(value)
        return logs.append(self._name, data)

    def trim(self, *, before: int) -> None:
        """Delete the entries with a number below `before`, in the current transaction.

        No read finds them from then on, and the store removes them within minutes. The other
        entries keep their numbers, and no number is used again.

        Raises:
            RuntimeError: The handler is read-only.
        """
        if type(before) is not int:
            raise ConfigError(f"before must be a whole number, not {before!r:.100}")
        self._backend().logs_for(self._entity).trim(self._name, before)

    async def read(
        self, *, after: int | None = None, before: int | None = None, limit: int = 100
    ) -> list[LogEntry[T]]:
        """Return entries in the order of their numbers, also those just appended.

        A page ends early after 4 MiB. So only an empty page shows that no entry is left.

        Args:
            after: Return the first entries above this number. Without it, return the last.
            before: Return only entries below this number.
            limit: The most entries to return; up to 1,000.

        Raises:
            ConfigError: An argument is not allowed.
            DecodeError: An entry does not fit the log's type.
            NewerState: An entry has a higher version than the log.
            NotSaved: The store has failed. The current transaction is rolled back, and the
                handler runs again.

        Cancellation:
            Ends the wait.
        """
        check_page(after, before, limit)
        entity, name = self._entity, self._name
        read = self._backend().logs_for(entity).read
        ask = entity._clusterkit_runner.ask  # noqa: SLF001
        rows = await ask(entity, read, name, after, before, limit)
        return entries_of(entry_codec(type(entity), name), rows)

    def _backend(self) -> DurableBackend:
        return backend_of(self._entity, self._name, "use it in init")


def logs_of(cls: type) -> Mapping[str, Log[Any]]:
    """Return the logs of a class by name; none unless it is a `DurableEntity`."""
    return getattr(cls, "_clusterkit_logs", {})


def declare_logs(cls: type[DurableEntity[Any]]) -> None:
    """Collect the logs of a new class, and check as much of them as is known yet."""
    names = {n for b in cls.__mro__ for n, v in vars(b).items() if isinstance(v, Log)}
    members = {name: getattr_static(cls, name) for name in sorted(names)}
    logs = {name: log for name, log in members.items() if isinstance(log, Log)}
    for name, log in logs.items():
        what = f"the log {cls.__qualname__}.{name}"
        if log.name != name:
            raise ConfigError(
                f"{what} is also {log!r}; give each name a Log of its own"
            )
        if len(name.encode()) > MAX_NAME:
            raise ConfigError(
                f"the name of {what} has over {MAX_NAME} bytes; shorten it"
            )
        # For all classes with this log, since `codec_of` does not know the class.
        log._is_secret |= is_secret(cls, None)  # noqa: SLF001
        log._new_codec(cls).check(is_early=True)  # noqa: SLF001
    cls._clusterkit_logs, cls._clusterkit_entry_codecs = logs, {}


def entry_codec(cls: type, name: str) -> EntryCodec:
    """Return the codec for the entries of a log.

    Raises:
        ConfigError: The class has no such log, or its entries cannot be stored.
    """
    logs, durable = logs_of(cls), typed("type[DurableEntity[Any]]", cls)
    if name not in logs:
        raise ConfigError(
            f"{cls.__name__} has no log {name!r:.100}; it has {', '.join(logs) or 'none'}"
        )
    codecs = durable._clusterkit_entry_codecs  # noqa: SLF001
    if name not in codecs:
        codec = logs[name]._new_codec(durable)  # noqa: SLF001
        codec.check()
        codecs[name] = codec
    return codecs[name]


def codec_of(log: Log[Any]) -> EntryCodec:
    """Return the codec of a log for a reader that does not know the class of its entity."""
    return log._codec  # noqa: SLF001


def entries_of(codec: EntryCodec, rows: Iterable[Sequence[Any]]) -> list[LogEntry[Any]]:
    """Return the entries for rows with a number, a time in microseconds and the data."""
    return [
        LogEntry(number, EPOCH + timedelta(microseconds=at), codec.decode(data))
        for number, at, data in rows
    ]


def check_page(after: object, before: object, limit: object) -> None:
    """Raise a `ConfigError` unless these are valid arguments of a read."""
    for name, number in ("after", after), ("before", before):
        if number is not None and not (type(number) is int and 0 <= number < 2**63):
            rule = f"{name} must be the number of an entry, 0 or None"
            raise out_of_range(f"{rule}, not {number!r:.100}", number, rule=rule)
    if type(limit) is not int or not 1 <= limit <= MAX_LIMIT:
        rule = f"limit must be a whole number from 1 to {MAX_LIMIT:,}"
        text = f"{rule}, not {limit!r:.100}; read further pages with after= or before="
        raise out_of_range(text, limit, rule=rule)


def checked_version(owner: str, version: object) -> int:
    """Return the version of a class or a log; raise a `ConfigError` if it is none."""
    if type(version) is not int or not 1 <= version <= MAX_VERSION:
        raise ConfigError(
            f"the version of {owner} must be a whole number from 1 to "
            f"{MAX_VERSION:,}, not {version!r:.100}"
        )
    return version


def refuse_renamed(cls: type, heads: Sequence[Sequence[Any]]) -> None:
    """Raise a `DecodeError` if the stored logs of a key suggest that one was renamed.

    That is so if the class lacks a log with entries, and has an unused log that was not
    declared beside that one. `heads` are the rows of `store.logs.rows.HEADS`.
    """
    logs = logs_of(cls)
    unused = logs.keys() - {name for name, *_ in heads}
    for name, _, first, last, declared in heads:
        if name not in logs and first <= last and (new := unused - {*declared.split()}):
            raise DecodeError(
                f"this key has entries in the log {name!r}, and {cls.__name__} has the new "
                f"log {min(new)!r} instead; a log cannot be renamed, so declare {name!r} "
                "again. Its entries are still there"
            )


def backend_of(
    entity: GenServer, name: str, remedy: str = "return the first state from initial()"
) -> DurableBackend:
    """Return what runs an entity. `name` and `remedy` are for the error if nothing does."""
    backend: DurableBackend = object.__getattribute__(entity, "_clusterkit_process")
    if isinstance(backend, NoProcess):
        raise NoProcess(type(entity), is_entity=True).error(
            f"{type(entity).__name__}.{name} exists only in a turn on a node, not in "
            f"__init__; {remedy}"
        )
    return backend
