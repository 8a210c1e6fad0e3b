"""`StepRunner`: the steps and waits of one run of a durable task.

A task always starts from its top. Each *verb* (`step`, `update`, `until`, `sleep`) works
until its name has a finished step in the store, and then returns what that step holds. So
the first run and all later ones get the same result or error.

The verbs run in the task's own code, on trio or on asyncio. They change stored steps only
in turns, which wait in the mailbox like messages.
"""

from __future__ import annotations

from contextlib import contextmanager
from functools import partial
from itertools import filterfalse
from math import inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.callables import result_of
from clusterkit.actors.ref import with_answer_type
from clusterkit.actors.secrecy import is_secret
from clusterkit.entities.durable.encoded_answer import encode_error, error_in
from clusterkit.entities.durable.tasks import attempts
from clusterkit.entities.durable.tasks.step_log import report_step
from clusterkit.entities.durable.tasks.step_try import StepTry, current_try
from clusterkit.entities.durable.tasks.step_turn import StepTurn
from clusterkit.entities.retry_pause import full_pause, retry_pause
from clusterkit.errors import (
    ConfigError,
    DecodeError,
    EncodeError,
    Rejected,
    StepFailed,
    rebuilt,
)
from clusterkit.names import to_seconds
from clusterkit.runtime.crash_barrier import leaves
from clusterkit.runtime.faults import is_final_rejection, text_of, ungrouped
from clusterkit.store.clock_guard import RECHECK, TOLERANCE, horizon
from clusterkit.store.rows import check_text
from clusterkit.store.step_rows import (
    CANCELLED,
    DONE,
    FAILED,
    MAX_MESSAGE,
    MAX_NAME,
    MAX_TYPE,
    NEVER,
    OPEN,
    REJECTED,
    TIMED_OUT,
    Step,
)
from clusterkit.wire.state.result import MAX_RESULT, result_codec

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from clusterkit.actors.runner import Event
    from clusterkit.entities.durable.tasks.durable_tasks import DurableTasks
    from clusterkit.entities.durable.tasks.task_record import TaskRecord
    from clusterkit.entities.durable.turn import Turn
    from clusterkit.errors import NotSaved
    from clusterkit.runtime.process.task_run import Run

SECOND: Final = 1_000_000

MAX_STEPS: Final = 10_000
"""The most steps of a task. Each load of its entity reads them."""

SLICE: Final = 250
"""Stored steps after which a task that skips them lets other tasks run."""

LONGEST_PAUSE: Final = 3600
"""The most seconds between two tries of a step."""

UNREADABLE_PAUSE: Final = 600
"""Seconds after which a task tries again to decode a stored result."""

SLOW_CHECK: Final = 1.0
"""Seconds after which the answer to a check of the revision may be outdated."""

AT_ONCE: Final = 0.005
"""Seconds after a commit within which a step begins without a check of the revision."""

CLOCK_CHECK: Final = 60.0
"""Seconds after which a wait compares its deadline with the store's clock again."""

SETTLED: Final = 1.0
"""Seconds for which a task must only wait, until it can be parked. A branch that is between
two steps needs a moment to begin the next one."""


class StepRunner:
    """Carries out the verbs of `TaskRun`, which documents them.

    Attributes:
        tasks: The tasks of its entity.
        record: The record of its task, which has the stored steps.
        run: The run of that task.
        new_event: Makes an event for `begin_turn`, which the task's own loop can await.
        holds: The errors of `StepTry.hold` that are not stored yet, by step.
        reached_at: For each open verb, the earliest time at which an earlier attempt may have
            reached it; `NEVER` in the first attempt. A try that dies with its host stores none.
    """

    def __init__(self, tasks: DurableTasks, record: TaskRecord, run: Run) -> None:
        self.tasks = tasks
        self.record = record
        self.run = run
        self._runtime = tasks.activation.runtime
        self._clock = tasks.activation.durables.tables.clock
        self._now = self._clock.now
        self._is_secret = is_secret(type(tasks.server), run.name)
        self._loop = tasks.server._clusterkit_runner  # noqa: SLF001
        self.new_event: Callable[[], Event] = self._loop.new_event
        self._ask = partial(self._loop.ask, tasks.server)
        self.holds: dict[str, Exception] = {}
        self.reached_at: dict[str, int] = {}
        self._last_end = record.id if run.attempt > 1 else NEVER  # of the steps so far
        self._names: set[str] = set()
        self._unreached = record.steps.keys() | record.open_steps.keys()
        self._count = len(self._unreached)
        self._open: dict[str, float] = {}  # when each verb under way began
        self._waiting: set[str] = set()  # those of them that pause, sleep or watch
        self._blocked: dict[str, trio.Event] = {}  # those that are blocked in `_wait`
        self._commits: dict[Event, None] = {}
        self._changed_at = 0
        self._is_refused = False  # whether `begin_turn` has found the task ended
        # A stored outcome may cancel a branch, until a check has followed the last of them.
        self._is_resuming = bool(self._unreached)
        self._yields = self._ended_yields = 0  # see `_share_loop`
        self._confirmed_at = -inf  # when the last confirmed turn began
        self._current_until = -inf  # until when that turn can stand for a check

    def __repr__(self) -> str:
        return f"<StepRunner of {self.record.label} in {sorted(self._open)}>"

    # The verbs.

    async def step(
        self,
        name: str,
        function: Callable[..., Any],
        args: Sequence[Any],
        tries: object,
    ) -> Any:
        """Try a function beside the turns, until its outcome is stored."""
        if tries is not None and (type(tries) is not int or tries < 1):
            raise ConfigError(f"tries must be 1 or more, or None, not {tries!r:.100}")
        function = with_answer_type(function, args)
        with self._verb(name, function) as name:  # noqa: PLR1704
            while name not in self.record.steps:
                codec = result_codec(
                    function, is_secret=self._is_secret, needs_annotation=True
                )
                await self._pause(name)
                if not self._is_current:
                    await self._check()
                elif trio.lowlevel.in_trio_task():
                    await trio.lowlevel.checkpoint_if_cancelled()
                step = self._current(name, "step")
                is_final = tries is not None and step.tries + 1 >= tries
                outcome: bytes | BaseException
                try:
                    with StepTry(self, name, step):
                        value = await result_of(function(*args))
                        is_final = True  # a second try would repeat its effect
                        outcome = codec.encode(value)
                except BaseException as error:  # a failed try, or a cancellation
                    if not self.run.is_failure(error):
                        raise
                    outcome = error
                    is_final |= any(map(_is_mistake, leaves(error)))
                await self._commit(
                    partial(self._conclude, name, step, outcome, is_final=is_final)
                )
            return await self._result(name, "step", function)

    async def update(
        self, name: str, function: Callable[..., Any], args: Sequence[Any]
    ) -> Any:
        """Try a function in a turn, until that turn commits its result."""
        function = with_answer_type(function, args)
        with self._verb(name, function) as name:  # noqa: PLR1704
            while name not in self.record.steps:
                await self._pause(name)
                step = self._current(name, "update")
                await self._try_in_turn(name, step, function, args, trio.Event())
            return await self._result(name, "update", function)

    async def until(
        self, name: str, condition: Callable[[], Any], timeout: object
    ) -> Any:
        """Check a condition after each change, until it holds or its time is over."""
        seconds = inf if timeout is None else _checked_seconds(timeout, "timeout")
        with self._verb(name, condition) as name:  # noqa: PLR1704
            while name not in self.record.steps:
                step, changed = self._current(name, "until", seconds), trio.Event()
                try:
                    await self._try_in_turn(name, step, condition, (), changed)
                    if name not in self.record.steps:
                        await self._wait(name, changed)
                finally:
                    self.tasks.parking.conditions.pop(changed, None)
            return await self._result(name, "until", condition)

    async def sleep(self, name: str, duration: object) -> None:
        """Store a deadline, and wait for it."""
        seconds = _checked_seconds(duration, "the duration of a sleep")
        with self._verb(name) as name:  # noqa: PLR1704
            while name not in self.record.steps:
                step = self._current(name, "sleep", seconds)
                if not self._clock.is_steady and step.deadline != step.began:
                    await self._wait(name, trio.Event())
                elif step.due <= self._now():
                    if self._is_resuming:
                        await self._check()
                    await self._commit(partial(self._conclude, name, step, b"null"))
                elif step != self.record.open_steps.get(name):
                    await self._commit(partial(self._save, name, step))
                else:
                    await self._wait(name, trio.Event())
            await self._share_loop()

    @contextmanager
    def _verb(self, name: str, *functions: object) -> Iterator[str]:
        """Surround a verb, which has a function or none; yield its checked name."""
        name = self._claim(name, functions)
        self._unreached.discard(name)
        self._open[name] = self._runtime.now()
        self.reached_at[name] = self._last_end
        try:
            yield name
        finally:
            del self._open[name]
            del self.reached_at[name]
            if step := self.record.steps.get(name):
                self._last_end = max(self._last_end, step.began + step.took)
            self._waiting.discard(name)
            self._note_change()
            if self._is_alive and name not in self.record.steps:
                self._queue(partial(self._leave, name), trio.Event())

    def _claim(self, name: str, functions: Sequence[object]) -> str:
        self._runtime.thread.require()
        record, name = self.record, check_text(name, "the name of a step", MAX_NAME)
        what = f"the step {name!r} of the task {record.label}"
        if current_try() is not None or self.tasks.blocks_actor():
            raise ConfigError(
                f"{what} is inside another step or a turn; await it in the task itself"
            )
        self._require_alive()
        for function in filterfalse(callable, functions):
            raise ConfigError(
                f"{what} needs a function, not a {type(function).__name__}; pass the "
                "function and its arguments, and do not call it"
            )
        if name in self._names:
            raise ConfigError(
                f"{what} is used twice; give each step a name of its own. In a loop, put "
                "the item or its number into the name"
            )
        if name not in record.steps and name not in record.open_steps:
            if self._count >= MAX_STEPS or record.result_bytes >= MAX_RESULT:
                raise ConfigError(
                    f"{what} cannot begin: a task has at most {MAX_STEPS:,} steps and "
                    f"{MAX_RESULT >> 20} MiB of results; let it return, and start it again "
                    "in its hook"
                )
            self._count += 1
        self._names.add(name)
        return name

    def _leave(self, name: str, turn: Turn) -> None:
        """Note that the task has stopped waiting for a step; its deadline stays."""
        if (step := self.record.open_steps.get(name)) and step.status == OPEN:
            self._save(name, step._replace(status=CANCELLED), turn)

    # Tries and their outcomes.

    def _current(self, name: str, verb: str, seconds: float = inf) -> Step:
        """Return the open step with this name, or a new one with a deadline."""
        step, now = self.record.open_steps.get(name), self._now()
        if step is not None and step.verb == verb:
            if not self._is_ahead(step):
                return step._replace(status=OPEN)
            deadline = now + step.deadline - step.began
            return step._replace(status=OPEN, began=now, deadline=deadline)
        if seconds < inf:  # it may have waited for a steady time
            now -= int((self._runtime.now() - self._open[name]) * SECOND)
        end = now + seconds * SECOND
        return Step(OPEN, verb, now, deadline=round(end) if end < NEVER else 0)

    def _is_ahead(self, step: Step) -> bool:
        """Return whether a deadline was counted from a time that has not come yet."""
        if not (step.deadline and self._clock.is_steady):
            return False
        database = self.tasks.activation.durables.tables.database
        return step.began > horizon(database, self._now())

    async def _try_in_turn(
        self,
        name: str,
        step: Step,
        function: Callable[..., Any],
        args: Sequence[Any],
        changed: trio.Event,
    ) -> None:
        """Try an update or a condition. After a condition, a change sets `changed`."""
        is_condition = step.verb == "until"
        stored = self.record.open_steps.get(name)
        # A new deadline is stored only if it comes from a steady time.
        is_valid = self._clock.is_steady or stored is not None or not step.deadline

        async def call() -> bytes | None:
            with StepTry(self, name, step):
                codec = result_codec(function, is_secret=self._is_secret)
                value = await result_of(function(*args))
                return None if is_condition and not value else codec.encode(value)

        def conclude(turn: Turn, outcome: bytes | BaseException | None) -> None:
            waiting = step._replace(retry=0)
            is_over = isinstance(outcome, bytes) or (
                isinstance(outcome, Rejected) and is_final_rejection(outcome)
            )
            if not (is_valid or is_over):
                pass  # the try is repeated when the time is steady
            elif outcome is not None:
                self._conclude(name, step, outcome, turn)
            elif self._clock.is_steady and 0 < step.deadline <= self._now():
                self._save(name, waiting._replace(status=TIMED_OUT), turn)
            elif waiting != self.record.open_steps.get(name):
                self._save(name, waiting, turn)
            if is_condition and name in self._open and name not in self.record.steps:
                self.tasks.parking.conditions[changed] = None

        if self._is_resuming:
            await self._check()
        await StepTurn(self, conclude).call(call)

    def _conclude(
        self,
        name: str,
        step: Step,
        outcome: bytes | BaseException,
        turn: Turn,
        *,
        is_final: bool = False,
    ) -> None:
        """Store the result or the error of a try."""
        if name in self.holds:
            self.hold(name, step, self.holds.pop(name), turn)
            return
        is_full = self.record.result_bytes >= MAX_RESULT  # by steps beside this one
        if is_full and step.verb == "step" and isinstance(outcome, bytes):
            outcome = EncodeError(
                f"the task has {MAX_RESULT >> 20} MiB of results already; keep their "
                "content elsewhere, and return references"
            )
        if isinstance(outcome, bytes):
            self._save(name, step._replace(status=DONE, retry=0, result=outcome), turn)
            return
        errors = leaves(outcome)
        error = errors[0] if len(errors) == 1 else ungrouped(outcome)
        step = self._with_error(step, error)
        if isinstance(error, Rejected) and is_final_rejection(error):
            if self._is_secret:
                error = rebuilt(type(error), (), {"code": error.code})
            fault = encode_error(self._runtime, self._runtime.here, error)
            step = step._replace(status=REJECTED, result=fault)
        elif is_final:
            step = step._replace(status=FAILED)
        else:
            pause = retry_pause(step.tries, self._runtime.kernel.rng, LONGEST_PAUSE)
            step = step._replace(retry=self._now() + round(pause * SECOND))
        self._save(name, step, turn, error)

    def hold(self, name: str, step: Step, error: BaseException, turn: Turn) -> None:
        """Store that a step waits for an operator. Its task does not see the error."""
        step = self._with_error(step, error)._replace(retry=NEVER)
        self._save(name, step, turn, error)

    def _with_error(self, step: Step, error: BaseException) -> Step:
        return step._replace(
            tries=step.tries + 1,
            retry=0,
            error_type=text_of(type(error).__name__, MAX_TYPE),
            error_message="" if self._is_secret else text_of(error, MAX_MESSAGE),
        )

    def _save(
        self, name: str, step: Step, turn: Turn, error: BaseException | None = None
    ) -> None:
        if not self.record.has_ended:  # or this turn has deleted the entity
            step = step._replace(took=max(self._now() - step.began, 0))
            self.tasks.steps.save(turn, self.record, name, step)
            turn.after_commit(partial(report_step, self, name, step, error))

    async def _result(self, name: str, verb: str, function: Callable[..., Any]) -> Any:
        """Return or raise the outcome of a finished step.

        If that cannot be decoded, it waits for another release. An exception would make
        the task compensate, only because of a bad deploy.
        """
        await self._share_loop()
        while True:
            try:
                value, error = self._decode(name, verb, function)
                break
            except (ConfigError, DecodeError, EncodeError) as unreadable:
                step = self._with_error(self._current(name, verb), unreadable)
                step = step._replace(retry=self._now() + UNREADABLE_PAUSE * SECOND)
                await self._commit(partial(self._save, name, step, error=unreadable))
            await self._pause(name)
        if name in self.record.open_steps:  # it was unreadable
            await self._commit(partial(self._store_again, name))
        if error is not None:
            raise error
        return value

    async def _share_loop(self) -> None:
        """Let other tasks run now and then, since a stored step returns without a wait."""
        if self._is_resuming and len(self._names) // SLICE > self._yields:
            self._yields += 1
            try:
                await self._ask(trio.lowlevel.cancel_shielded_checkpoint)
            finally:
                self._ended_yields += 1

    def _store_again(self, name: str, turn: Turn) -> None:
        self.tasks.steps.save(turn, self.record, name, self.record.steps[name])

    def _decode(
        self, name: str, verb: str, function: Callable[..., Any]
    ) -> tuple[Any, Exception | None]:
        step, hides = self.record.steps[name], self._is_secret
        if step.status == DONE:
            codec = result_codec(
                function, is_secret=hides, needs_annotation=verb == "step"
            )
            return codec.decode(step.result), None
        if step.status == FAILED:
            return None, StepFailed(name, step.error_type, step.error_message)
        if step.status == TIMED_OUT and verb == "until":
            return None, None
        if step.status == REJECTED and step.result[1:]:
            error = error_in(self._runtime, step.result)
            if isinstance(error, Rejected):
                return None, error
        raise DecodeError(f"run.{verb} cannot read a {step.verb} that is {step.status}")

    # Turns.

    @property
    def _is_alive(self) -> bool:
        return not self.run.is_cancelled and self.run.outcome is None

    def _require_alive(self) -> None:
        # Not `record.is_running`: the turn that has cancelled the task may yet be undone.
        if not self._is_alive or self._is_refused:
            raise self.run.no_turn()

    def begin_turn(self, settled: Event) -> Turn | None:
        """Begin a turn, and set an event after its commit; None if the task is over."""

        def settle(error: NotSaved | None) -> None:
            if error is not None:  # the entity restarts
                self.run.cut()
            self._confirmed_at = began
            settled.set()

        if self.run not in self.tasks.records_of_runs or not self.record.is_running:
            self._is_refused = True
            settled.set()
            return None
        turn, began = self.tasks.begin_turn(self.run.name), self._runtime.now()
        turn.observe(settle)
        return turn

    def _queue(self, change: Callable[[Turn], None], settled: Event) -> None:
        async def run_turn() -> None:
            if (turn := self.begin_turn(settled)) is not None:
                change(turn)
                turn.activation.end(turn)

        self.tasks.activation.queue_callback(run_turn, self.run.name)

    async def _commit(self, change: Callable[[Turn], None]) -> None:
        """Call a function in a turn, and wait for its commit. A cancellation leaves it queued."""
        self._require_alive()
        self._queue(change, settled := self.new_event())
        await self.wait_for(settled)

    @property
    def _is_current(self) -> bool:
        """Whether the turn that the task has just waited for proves all that `_check` would.

        A commit compares the revision, too. But no later turn may be unconfirmed, since it
        may have cancelled the task, or changed what the step sees.
        """
        activation = self.tasks.activation
        return (
            self._runtime.now() <= self._current_until
            and not self._is_resuming
            and self._is_alive
            and not self._loop.is_cancelling()  # an ending loop does not tell the run
            and activation.state == "running"
            and activation.turn is None
            and activation.is_settled
            and not activation.has_failed_to_save()
        )

    async def _check(self) -> None:
        """Wait until the store confirms that no other host has changed the entity.

        That host may have finished the step. The wait also lets a stored outcome in another
        branch cancel this one, as it did in the earlier run.
        """
        follows_all, yields = not self._unreached, self._ended_yields
        for _ in range(2):
            began = self._runtime.now()
            await self._commit(lambda _: None)
            if self._runtime.now() - began <= SLOW_CHECK:
                break
        if self._yields > yields:  # that branch may have been on its way to the outcome
            await self._check()
        elif follows_all:
            self._is_resuming = False

    async def wait_for(self, settled: Event) -> None:
        """Wait for the event of `begin_turn`; raise `NoTurn` if the task is over."""
        self._commits[settled] = None
        try:
            if self._is_alive:
                await settled.wait()
        finally:
            del self._commits[settled]
        self._require_alive()
        outdated = self._confirmed_at + SLOW_CHECK
        self._current_until = min(self._runtime.now() + AT_ONCE, outdated)

    # Waits.

    async def _pause(self, name: str) -> None:
        """Wait until the next try of a step is due."""
        while (step := self.record.open_steps.get(name)) and self._pause_left(name) > 0:
            if step.status == CANCELLED:
                await self._commit(
                    partial(self._save, name, step._replace(status=OPEN))
                )
            else:
                await self._wait(name, trio.Event())
        self._waiting.discard(name)

    def _pause_left(self, name: str) -> int:
        """Return the time until the next try; 0 if no right clock can have set it."""
        step = self.record.open_steps[name]
        left, longest = step.retry - self._now(), full_pause(step.tries, LONGEST_PAUSE)
        if name in self.record.steps:
            longest = UNREADABLE_PAUSE
        went_back = step.began + step.took > self._now() + TOLERANCE
        is_too_long = step.retry < NEVER and left > longest * SECOND
        return 0 if went_back and is_too_long else left

    def _time_left(self, name: str) -> float:
        """Return the microseconds for which a verb has nothing to do."""
        step = self.record.open_steps.get(name)
        if step is not None and step.retry:
            return self._pause_left(name)
        if not self._clock.is_steady:
            return RECHECK * SECOND
        return 0 if step is None or self._is_ahead(step) else step.due - self._now()

    async def _wait(self, name: str, woken: trio.Event) -> None:
        """Wait until an open step is due, or until an event is set."""
        self._blocked[name] = woken
        if name not in self._waiting:
            self._waiting.add(name)
            self._note_change()
        try:
            await self._ask(self._block, name, woken)
        finally:
            del self._blocked[name]
        self._require_alive()

    async def _block(self, name: str, woken: trio.Event) -> None:
        timers = self.tasks.recovery.timers
        while not woken.is_set() and (left := self._time_left(name)) > 0:
            with timers.timeout(left / SECOND), trio.move_on_after(CLOCK_CHECK):
                await woken.wait()

    def wake(self) -> None:
        """Let all waits read their steps again."""
        for woken in self._blocked.values():
            woken.set()

    def refuse(self) -> None:
        """End all waits, since the run is over. `asyncio.gather` leaves some behind."""
        self.wake()
        for settled in self._commits:
            settled.set()

    @property
    def is_waiting(self) -> bool:
        """Whether the task is in a verb, and each of its verbs only waits."""
        return self._is_alive and 0 < len(self._open) == len(self._waiting)

    @property
    def may_park(self) -> bool:
        """Whether it has only waited for a while, and no wait is over."""
        return (
            self._has_settled()
            and self._clock.is_steady
            and all(self._time_left(name) > 0 for name in self._waiting)
            and self.record.is_running
            and len(self._blocked) == len(self._open)
            and not any(woken.is_set() for woken in self._blocked.values())
        )

    @property
    def due(self) -> int:
        """When the first of its waits ends by itself."""
        return min(self.record.open_steps[name].due for name in self._waiting)

    def _has_settled(self) -> bool:
        return (
            self.is_waiting and abs(self._now() - self._changed_at) >= SETTLED * SECOND
        )

    def _note_change(self) -> None:
        self._changed_at = changed_at = self._now()
        if self.is_waiting:
            self.tasks.note_activity()
            if self.record.status.deaths:
                forget = partial(self._forget_deaths, changed_at)
                self._runtime.timers.call_after(SETTLED, forget)

    def _forget_deaths(self, changed_at: int) -> None:
        """Count a while of waiting as progress, since it is not what has killed the hosts."""
        if self.is_waiting and changed_at == self._changed_at:
            self._queue(
                partial(attempts.reset_deaths, self.tasks, record=self.record),
                trio.Event(),
            )


def runner_of(run: Run | None) -> StepRunner | None:
    """Return what runs the steps of a durable task, unless its run is finished."""
    return run.steps if run and isinstance(run.steps, StepRunner) else None


def _is_mistake(error: BaseException) -> bool:
    return isinstance(error, ConfigError) and not error.may_pass


def _checked_seconds(duration: object, what: str) -> float:
    """Return a duration as seconds. One below 0 is a time that has passed."""
    seconds: Any = to_seconds(duration)
    is_number = isinstance(seconds, int | float) and type(seconds) is not bool
    if not is_number or not -inf <= seconds <= inf:  # NaN is not
        raise ConfigError(
            f"{what} must be seconds or a timedelta, not {duration!r:.100}"
        )
    return float(min(max(seconds, 0), NEVER))
