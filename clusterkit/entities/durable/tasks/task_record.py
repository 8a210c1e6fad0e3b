"""`TaskRecord`: the state of a task, from the turn that starts it to that of its hook.

The record of a durable task is also a row of `ck_task`. An attempt is committed as
unfinished before it begins. A host that ends the attempt in good order releases it,
which lowers that count again. So only the death of a host uses up an attempt. A task
that is waiting has no open attempt, so it loses none when its host dies.
"""

from __future__ import annotations

from collections import defaultdict
from contextvars import copy_context
from struct import Struct
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.actors.task_run import label
from clusterkit.actors.tasks import ATTEMPTS
from clusterkit.entities.durable.tasks.statements import (
    ALARM_DELETED,
    ALARM_SET,
    DELETED,
    INSERTED,
    STEPS_DELETED,
    UPDATED,
)
from clusterkit.entities.retry_pause import retry_pause
from clusterkit.errors import DecodeError, TaskGaveUp
from clusterkit.store.step_rows import PARKED, WITH_STEPS, id_range
from clusterkit.wire.state.rename_detector import RenameDetector, refuse_renamed_keys

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from random import Random

    from clusterkit.actors.tasks import TaskSpec
    from clusterkit.runtime.process.task_run import Run
    from clusterkit.store.engine import Row
    from clusterkit.store.statements import CommitStatement
    from clusterkit.store.step_rows import Step
    from clusterkit.store.store import Store
    from clusterkit.wire.state.schema import Retired

    Arguments = tuple[Sequence[Any], Mapping[str, Any]]

RUNNING: Final = "running"
CANCELLED: Final = "cancelled"
GAVE_UP: Final = "gave up"
"""The states of a record, beside `PARKED`. In the last two only the hook is left to run."""

_COLUMNS: Final = 4
"""Number of leading fields of `TaskProgress` that are columns. The others, the extras,
are packed into the third item of the column `data`."""

_EXTRAS: Final = Struct(">II??")
_PAIR, _TRIPLE, _BYTES = b"\x92", b"\x93", bytes([0xC4, _EXTRAS.size])
"""The encoded headers of arrays of two and three items, and of the extras. The extras are
spliced in as bytes, since a host may be unable to decode the arguments before them."""


class TaskProgress(NamedTuple):
    """The fields of a task record that change.

    Attributes:
        state: `RUNNING`, `PARKED`, `CANCELLED` or `GAVE_UP`.
        attempt: How often the task has begun.
        unfinished: Attempts that no host has ended in good order, since the task has last
            changed something.
        crashes: How often its own turns or its hook have crashed the entity. Nothing resets
            this, or a task that commits a turn and then crashes would go on for ever.
        deaths: The unfinished attempts that are known to be over: their host has died.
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

    def loaded(self, *, was_unrecorded: bool) -> TaskProgress:
        """Return the progress after a load, at which no attempt is open any more.

        An open attempt counts as a death, unless `was_unrecorded`: it has ended on this
        host, which could not commit that.
        """
        deaths = max(self.unfinished - was_unrecorded, 0)
        progress = self.failed() if self.is_open and not was_unrecorded else self
        return progress._replace(unfinished=deaths, deaths=deaths)

    def failed(self) -> TaskProgress:
        """Return the progress after one more failure."""
        return self._replace(failures=self.failures + 1, is_paused=True)

    def pause(self, rng: Random) -> float:
        """Return the seconds before the next attempt; a single failure causes none."""
        if not self.is_paused or self.failures <= 1:
            return 0.0
        pause = retry_pause(self.failures - 1, rng)
        if self.deaths > 1:
            # A post or reminder may be what kills the hosts, and those have more tries. So
            # these pauses grow faster: the one before the fifth attempt outlasts theirs.
            pause = max(pause, 2 * retry_pause(4 * self.deaths - 6, rng))
        return pause

    def resumed(self, attempts: int) -> TaskProgress | None:
        """Return the progress with the next attempt open.

        Returns None if the task has given up, and its hook has used up its attempts,
        too.
        """
        # A low `attempts` applies only to a method that has begun. A method that kills its
        # host at once is never recorded as begun, so the default limit applies to it.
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

    def cancelled(self) -> TaskProgress:
        """Return the progress after a `cancel`; the attempts of its hook count from here."""
        return TaskProgress(CANCELLED, max(self.attempt, 1), int(self.is_open))

    def released(self, *, has_begun: bool) -> TaskProgress:
        """Return the progress after an attempt that has ended while its host lives."""
        attempt = self.attempt - (self.state == RUNNING and not has_begun)
        return self._replace(attempt=attempt, unfinished=self.deaths)

    def parked(self) -> TaskProgress:
        """Return the progress of a task that has only waited until its entity went idle."""
        return TaskProgress(PARKED, self.attempt, crashes=self.crashes)

    def unparked(self) -> TaskProgress:
        """Return the progress after a wake-up. The next attempt gets the same number."""
        return self._replace(state=RUNNING, attempt=self.attempt - 1)

    def crashed(self) -> TaskProgress | None:
        """Return the progress after the task has crashed its entity.

        Returns None if the task had given up already, so that it was the hook's last
        run.
        """
        if self.state == GAVE_UP:
            return None
        return self.failed()._replace(crashes=self.crashes + 1, is_new=False)


def progress_of(row: Row) -> TaskProgress:
    """Return the progress in a row of `TASK_RECORDS`."""
    _, _, _, *columns, data = row
    extras = _EXTRAS.unpack(data[-_EXTRAS.size :]) if _has_extras(data) else ()
    return TaskProgress(*columns, *extras)


def open_attempts(rows: Sequence[Row]) -> set[Row]:
    """Return the ids of the open attempts in rows of `TASK_RECORDS`."""
    every = {row[0]: progress_of(row) for row in rows}
    return {attempt_of(id_, one) for id_, one in every.items() if one.is_open}


def attempt_of(record: int, progress: TaskProgress) -> Row:
    """Return a value that tells an attempt from those of other hosts, if it `is_unique`."""
    return record, *progress[:_COLUMNS]


def is_unique(attempt: Row) -> bool:
    """Return whether an attempt has its own number; one that only runs the hook has not."""
    _, state, *_ = attempt
    return bool(state == RUNNING)


def _has_extras(data: bytes) -> bool:
    return data.startswith(_TRIPLE) and data.endswith(_BYTES, 0, -_EXTRAS.size)


def _with_extras(data: bytes, progress: TaskProgress) -> bytes:
    """Return the column `data` for a progress; the same object if it does not change."""
    extras = _EXTRAS.pack(*progress[_COLUMNS:])
    if _has_extras(data):
        return data if data.endswith(extras) else data[: -_EXTRAS.size] + extras
    if data.startswith(_PAIR) and any(extras):
        return _TRIPLE + data[1:] + _BYTES + extras
    return data


class TaskRecord:
    """The record of one start of a task.

    Args:
        id: Orders the records of an entity.
        arguments: The column `data` of a durable task; otherwise the values themselves.

    Attributes:
        progress: As the turns so far have left it; None if they have removed the record.
        confirmed: As the last commit has left it; None before the first.
        released_at_shutdown: The value of `confirmed` whose attempt a shutdown has
            released in the store.
        is_removed: Whether its removal is committed.
        is_stored: Whether the store has its row, or a commit with it has begun.
        is_attempted: Whether this host has opened an attempt, even if its commit is in doubt.
        has_failed: Whether its attempt on this host follows a failure.
        is_refused: Whether its arguments have a renamed field, so its method must wait.
        is_woken: Whether its next attempt on this host follows its parking.
        has_steps: Whether it has stored a step.
        has_alarm: Whether the store has its alarm, or a commit with that has begun.
        alarm: The store's time for that alarm, once this host has parked it.
        steps: Its finished steps by name, as the turns so far have left them.
        open_steps: Likewise, those that wait or are being retried.
        result_bytes: The size of the results in `steps`.
        context: The context variables for its run.
        run: Its run on this host, once that has begun.
    """

    def __init__(
        self, spec: TaskSpec, key: str, id: int, arguments: bytes | Arguments
    ) -> None:
        self.spec = spec
        self.key = key
        self.id = id
        self.arguments = arguments
        self.progress: TaskProgress | None = None
        self.confirmed: TaskProgress | None = None
        self.released_at_shutdown: TaskProgress | None = None
        self.is_removed = self.is_stored = self.is_attempted = self.has_failed = False
        self.is_refused = self.is_woken = self.has_steps = self.has_alarm = False
        self.alarm = self.result_bytes = 0
        self.steps: dict[str, Step] = {}
        self.open_steps: dict[str, Step] = {}
        self.context = copy_context()
        self.run: Run | None = None

    def __repr__(self) -> str:
        return f"<TaskRecord of {self.label} {self.progress}>"

    @property
    def label(self) -> str:
        """The task and its key, as messages name them."""
        return label(self.spec.name, self.key)

    @property
    def is_running(self) -> bool:
        """Whether no turn has cancelled or removed it so far."""
        return self.progress is not None and self.progress.state in (RUNNING, PARKED)

    @property
    def is_parked(self) -> bool:
        """Whether it waits in the store, and no turn has woken it so far."""
        return self.progress is not None and self.progress.state == PARKED

    def decode(self, store: Store, retired: Retired | None = None) -> Arguments:
        """Return the arguments of the task.

        Pass the kind's `retired` fields if another release may have written the record.

        Raises:
            RenamedField: A field was renamed, so a value would be lost.
            DecodeError: This node lacks the class of one, or the row is damaged.
        """
        if not isinstance(self.arguments, bytes):
            return self.arguments
        findings = None if retired is None else RenameDetector(retired)
        items = store.decode("task", self.spec.name, self.arguments, findings)
        if type(items) is not list or [*map(type, items[:2])] != [list, dict]:
            raise DecodeError(f"the record of the task {self.label} holds no arguments")
        if retired is not None:
            refuse_renamed_keys(self.spec.function, 2, items[0], items[1], retired)
        return items[0], items[1]


def gave_up(record: TaskRecord, progress: TaskProgress) -> TaskGaveUp:
    """Return the error for the hook of a task that has used up its attempts."""
    cause = "its host has died in each"
    if progress.crashes:
        cause = f"in {progress.crashes} its own turn or hook has crashed the entity"
    return TaskGaveUp(
        f"the task {record.label} has used up its {record.spec.attempts} attempts: {cause}; "
        "remove the cause that the logs show, and start it again"
    )


def rows_for(
    changes: Mapping[TaskRecord, TaskProgress | None],
) -> dict[CommitStatement, list[Row]]:
    """Return the rows that write these changes. Call it only one time for a commit."""
    rows: dict[CommitStatement, list[Row]] = defaultdict(list)
    for record, progress in changes.items():
        if not isinstance(before := record.arguments, bytes):  # it is not durable
            continue
        if progress is None:
            rows[DELETED].append((record.id,))
            if record.has_steps:
                rows[STEPS_DELETED].append(id_range(record.id))
        else:
            name = record.spec.name + WITH_STEPS * record.has_steps
            columns = progress[:_COLUMNS]
            data = record.arguments = _with_extras(before, progress)
            if record.is_stored:
                rows[UPDATED].append(
                    (record.id, name, *columns, b"" if data is before else data)
                )
            else:
                rows[INSERTED].append((record.id, name, record.key, *columns, data))
        is_parked = progress is not None and progress.state == PARKED
        if is_parked and record.alarm:
            rows[ALARM_SET].append((str(record.id), record.alarm))
        elif record.has_alarm and not is_parked:
            rows[ALARM_DELETED].append((str(record.id),))
        record.is_stored, record.has_alarm = progress is not None, is_parked
    return rows
