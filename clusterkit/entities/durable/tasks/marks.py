"""`Mark`: a task of a durable entity, from the turn that starts it to that of its hook.

The mark of a durable task is also a row of `ck_task`. An attempt is committed as unfinished
before it begins, and a host that ends it in good order takes that back. So only the death
of a host leaves the count raised. A mark that waits has no open attempt, so a death
costs it nothing.
"""

from __future__ import annotations

from contextvars import copy_context
from struct import Struct
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.actors.tasks import ATTEMPTS, label
from clusterkit.entities.durable.tasks.parts import MARKED, UNMARKED, UPDATED
from clusterkit.entities.retry_pause import retry_pause
from clusterkit.errors import DecodeError
from clusterkit.wire.renames import Renames, refuse_renamed_keys

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from random import Random

    from clusterkit.actors.tasks import TaskSpec
    from clusterkit.runtime.process.task_run import Run
    from clusterkit.store.engine import Row
    from clusterkit.store.parts import Part
    from clusterkit.store.store import Store
    from clusterkit.wire.state.form import Retired

    Arguments = tuple[Sequence[Any], Mapping[str, Any]]

RUNNING: Final = "running"
CANCELLED: Final = "cancelled"
GAVE_UP: Final = "gave up"
"""The states of a mark. In the last two only the hook is left to run."""

_COLUMNS: Final = 4
"""The fields of `Progress` that are columns. The others are the third item of `data`."""

_EXTRAS: Final = Struct(">II??")
_PAIR, _TRIPLE, _BYTES = b"\x92", b"\x93", bytes([0xC4, _EXTRAS.size])
"""The heads of encoded values. The item is spliced in, since a host may be unable to decode
the arguments before it."""


class Progress(NamedTuple):
    """The parts of a mark that change.

    Attributes:
        state: `RUNNING`, `CANCELLED` or `GAVE_UP`.
        attempt: How often the task has begun.
        unfinished: Attempts that no host has ended in good order, since the task has last
            changed something.
        crashes: How often its own turns or its hook have crashed the entity. Nothing resets
            this, or a task that commits a turn and then crashes would go on for ever.
        deaths: Those of `unfinished` that are known to be over.
        failures: Consecutive deaths, crashes and failed starts. Only a long run resets this.
        is_paused: Whether the next attempt follows a failure.
        is_new: Whether its method may not have begun. It then has at least `ATTEMPTS` attempts.
    """

    state: str = RUNNING
    attempt: int = 0
    unfinished: int = 0
    crashes: int = 0
    deaths: int = 0
    failures: int = 0
    is_paused: bool = False
    is_new: bool = False

    @property
    def is_open(self) -> bool:
        """Whether an attempt is counted, and no host has noted its end."""
        return self.unfinished > self.deaths

    def loaded(self, *, was_unrecorded: bool) -> Progress:
        """Return it with no open attempt; `was_unrecorded` if this host has outlived one."""
        deaths = max(self.unfinished - was_unrecorded, 0)
        progress = self.failed() if self.is_open and not was_unrecorded else self
        return progress._replace(unfinished=deaths, deaths=deaths)

    def failed(self) -> Progress:
        """Return it after one more failure."""
        return self._replace(failures=self.failures + 1, is_paused=True)

    def pause(self, rng: Random) -> float:
        """Return the seconds before the next attempt; a single failure causes none."""
        if not self.is_paused or self.failures <= 1:
            return 0.0
        pause = retry_pause(self.failures - 1, rng)
        if self.deaths > 1:
            # Other work may be what kills the hosts, and that has more tries. So these pauses
            # grow faster, and the one before the fifth attempt outlasts any of that work's.
            pause = max(pause, 2 * retry_pause(4 * self.deaths - 6, rng))
        return pause

    def resumed(self, attempts: int) -> Progress | None:
        """Return it for the next attempt; None if the hook has used up its attempts, too."""
        # Few attempts protect only a method that has begun. One that kills its host at once
        # stays new, so there is a limit all the same.
        if self.state != RUNNING or self.is_new:
            attempts = max(attempts, ATTEMPTS)
        if self.state == GAVE_UP:
            if self.unfinished >= attempts:
                return None
        elif self.unfinished + self.crashes >= attempts:
            return self._replace(state=GAVE_UP, unfinished=1, deaths=0, is_paused=False)
        return self._replace(
            attempt=self.attempt + (self.state == RUNNING),
            unfinished=self.unfinished + 1,
            is_paused=False,
        )

    def cancelled(self) -> Progress:
        """Return it after a `cancel`; the attempts of its hook count from here."""
        return Progress(CANCELLED, max(self.attempt, 1), int(self.is_open))

    def released(self, *, has_begun: bool) -> Progress:
        """Return it after an attempt that has ended while its host lives."""
        attempt = self.attempt - (self.state == RUNNING and not has_begun)
        return self._replace(attempt=attempt, unfinished=self.deaths)

    def crashed(self) -> Progress | None:
        """Return it after a crash of its own; None if its hook has had the last word."""
        if self.state == GAVE_UP:
            return None
        return self.failed()._replace(crashes=self.crashes + 1, is_new=False)


def progress_of(row: Row) -> Progress:
    """Return the progress in a row of `MARKS`."""
    _, _, _, *columns, data = row
    extras = _EXTRAS.unpack(data[-_EXTRAS.size :]) if _has_extras(data) else ()
    return Progress(*columns, *extras)


def open_attempts(rows: Sequence[Row]) -> set[Row]:
    """Return the ids of the open attempts in rows of `MARKS`."""
    every = {row[0]: progress_of(row) for row in rows}
    return {attempt_of(id_, one) for id_, one in every.items() if one.is_open}


def attempt_of(mark: int, progress: Progress) -> Row:
    """Return what tells an attempt from those of other hosts."""
    return mark, *progress[:_COLUMNS]


def _has_extras(data: bytes) -> bool:
    return data.startswith(_TRIPLE) and data.endswith(_BYTES, 0, -_EXTRAS.size)


def _with_extras(data: bytes, progress: Progress) -> bytes:
    """Return the column `data` for a progress; the same object if it does not change."""
    extras = _EXTRAS.pack(*progress[_COLUMNS:])
    if _has_extras(data):
        return data if data.endswith(extras) else data[: -_EXTRAS.size] + extras
    if data.startswith(_PAIR) and any(extras):
        return _TRIPLE + data[1:] + _BYTES + extras
    return data


class Mark:
    """One start of a task.

    Args:
        spec: The task.
        key: Its key.
        id: Orders the marks of an entity.
        arguments: The column `data` of a durable task; otherwise the values themselves.

    Attributes:
        progress: As the turns so far have left it; None if they have removed the mark.
        confirmed: As the last commit has left it; None before the first.
        refunded: The `confirmed` whose attempt a shutdown has taken back in the store.
        is_removed: Whether its removal is committed.
        is_stored: Whether the store has its row, or a commit with it has begun.
        is_attempted: Whether this host has opened an attempt, even if that is in doubt.
        has_failed: Whether its attempt on this host follows a failure.
        is_refused: Whether its arguments have a renamed field, so its method must wait.
        context: The context variables for its run.
        run: Its run on this host, once that has begun.
    """

    def __init__(
        self,
        spec: TaskSpec,
        key: str,
        id: int,
        arguments: bytes | Arguments,
    ) -> None:
        self.spec = spec
        self.key = key
        self.id = id
        self.arguments = arguments
        self.progress: Progress | None = None
        self.confirmed: Progress | None = None
        self.refunded: Progress | None = None
        self.is_removed = self.is_stored = self.is_attempted = self.has_failed = False
        self.is_refused = False
        self.context = copy_context()
        self.run: Run | None = None

    def __repr__(self) -> str:
        return f"<Mark of {self.label} {self.progress}>"

    @property
    def label(self) -> str:
        """The task and its key, as messages name them."""
        return label(self.spec.name, self.key)

    @property
    def is_running(self) -> bool:
        """Whether no turn has cancelled or removed it so far."""
        return self.progress is not None and self.progress.state == RUNNING

    def decode(self, store: Store, retired: Retired | None = None) -> Arguments:
        """Return the arguments of the task.

        Args:
            store: Decodes them.
            retired: The kind's retired fields, if another release may have written them.

        Raises:
            RenamedField: They are loaded, and a value would be lost.
            DecodeError: This node lacks the class of one, or the row is damaged.
        """
        if not isinstance(self.arguments, bytes):
            return self.arguments
        findings = None if retired is None else Renames(retired)
        items = store.decode("task", self.spec.name, self.arguments, findings)
        if type(items) is not list or [*map(type, items[:2])] != [list, dict]:
            raise DecodeError(f"the mark of the task {self.label} holds no arguments")
        if retired is not None:
            refuse_renamed_keys(self.spec.function, 2, items[0], items[1], retired)
        return items[0], items[1]


def rows_for(changes: Mapping[Mark, Progress | None]) -> dict[Part, list[Row]]:
    """Return the rows for all that one commit does to marks; call it once."""
    rows: dict[Part, list[Row]] = {MARKED: [], UPDATED: [], UNMARKED: []}
    for mark, progress in changes.items():
        if not isinstance(before := mark.arguments, bytes):  # it is not durable
            continue
        if progress is None:
            rows[UNMARKED].append((mark.id,))
        else:
            columns = progress[:_COLUMNS]
            data = mark.arguments = _with_extras(before, progress)
            if mark.is_stored:
                rows[UPDATED].append(
                    (mark.id, *columns, b"" if data is before else data)
                )
            else:
                rows[MARKED].append((mark.id, mark.spec.name, mark.key, *columns, data))
        mark.is_stored = progress is not None
    return rows
