"""Virtual time and reproducible scheduling for trio.

This module uses trio's internals, and has no public way to fall back on. `trio_check.py`
tries them before the first simulation. So the import must not depend on them.

Invariants: time only moves when no task can run, and then jumps to the next deadline or
delivery. After a run trio is as it was before.
"""

from __future__ import annotations

import sys
from contextlib import contextmanager
from copy import copy
from heapq import heapify, heappop, heappush, heapreplace
from itertools import count
from math import inf
from threading import get_ident
from types import coroutine
from typing import TYPE_CHECKING, Any, Final

import trio
from trio.abc import Clock

from clusterkit.actors.tasks.methods import current_run
from clusterkit.stalls import current_ticker

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Generator, Iterator
    from random import Random

    from trio._core import _run, _traps

    from clusterkit.testing.pipe import Courier
else:
    _run = sys.modules.get("trio._core._run")
    _traps = sys.modules.get("trio._core._traps")

_FOREVER: Final = 1e9  # seconds; trio itself sleeps for a day at most
_MAX_CANCELLED: Final = 1000  # cancelled sleepers that may stay in the heap
_MAX_SKIPPED: Final = 64  # passes in a row that do not poll for real I/O
_WOKEN: Final[Any] = object()  # trio passes it to the task in place of an outcome


class SimWaiter:
    """Lets one task at a time wait until it is woken.

    Most task switches of a simulation happen here. So this yields to trio directly,
    which saves the two coroutines and the outcome of `wait_task_rescheduled`.

    Attributes:
        task: The waiting task; None after it was woken or cancelled.
    """

    __slots__ = ("task",)

    def __init__(self) -> None:
        self.task: trio.lowlevel.Task | None = None

    @coroutine
    def wait(self) -> Generator[object, Any, None]:
        """Wait for `wake`.

        Raises:
            trio.BusyResourceError: Another task waits already.
        """
        if self.task is not None:
            raise trio.BusyResourceError("another task is waiting here already")
        try:
            self.task = _run.GLOBAL_RUN_CONTEXT.task
        except AttributeError:  # an asyncio task awaits this: raise trio's own error
            self.task = trio.lowlevel.current_task()
        cancellation = yield _traps.WaitTaskRescheduled(self._abort)
        if cancellation is not _WOKEN:
            cancellation.unwrap()  # raises it

    def wake(self) -> None:
        """Wake the waiting task, if there is one."""
        task, self.task = self.task, None
        if task is not None:
            trio.lowlevel.reschedule(task, _WOKEN)

    def _abort(self, _: object) -> trio.lowlevel.Abort:
        # Wake nobody here: trio calls this in the order of a set, which differs between
        # processes.
        self.task = None
        return trio.lowlevel.Abort.SUCCEEDED


class _Sleeper(SimWaiter):
    """Lets one task sleep until the clock wakes it."""

    __slots__ = ("_clock", "deadline", "due")

    def __init__(self, clock: VirtualClock) -> None:
        self.task = None
        self._clock = clock
        self.deadline = inf
        self.due: Callable[[], float] | None = None

    def until(self, deadline: float) -> Awaitable[None]:
        """Return an awaitable in which the current task sleeps."""
        self._clock.wake_at(deadline, self)
        return self.wait()

    def _abort(self, _: object) -> trio.lowlevel.Abort:
        self.task = None
        self._clock.count_cancelled()
        return trio.lowlevel.Abort.SUCCEEDED


class _Timer(_Sleeper):
    """The virtual clock's `DeadlineTimer`; see `clusterkit.net.timer`."""

    __slots__ = ()

    def wait_until(self, due: Callable[[], float]) -> Awaitable[None]:
        self.due = due
        return self.until(due())

    def wake_by(self, deadline: float) -> None:
        if self.task and deadline < self.deadline:
            self._clock.wake_at(deadline, self)

    def refresh(self) -> None:
        """Do nothing: the clock calls `due` before it wakes the task."""


class _SeldomPolled:
    """Wraps trio's I/O manager, to save its system call in most passes of the loop.

    A simulation has no real sockets. Calls from signal handlers, finalizers and threads
    are in trio's entry queue, and are not delayed.
    """

    def __init__(self, runner: _run.Runner) -> None:
        self._manager = runner.io_manager
        self._entries = runner.entry_queue
        self._skipped = 0

    def __getattr__(self, name: str) -> Any:
        return getattr(self._manager, name)

    def get_events(self, timeout: float) -> Any:
        called = self._entries.queue or self._entries.idempotent_queue
        if timeout or called or self._skipped == _MAX_SKIPPED:
            self._skipped = 0
            return self._manager.get_events(timeout)
        self._skipped += 1
        return None

    def process_events(self, events: Any) -> None:
        if events is not None:
            self._manager.process_events(events)


class VirtualClock(Clock):
    """A trio clock that jumps to the next deadline or the next delivery.

    trio's `MockClock` jumps, too, but needs two passes of the event loop for it, and a
    task to deliver segments. This clock calls the courier itself, which makes a delayed
    segment three times as fast. With `fast_sleeps`, `trio.sleep` uses this clock instead
    of a cancel scope, which is also three times as fast.

    Args:
        courier: The network's courier, which this clock drives from now on.
    """

    reports_stalls = True  # see `stalls.Ticker`

    def __init__(self, courier: Courier) -> None:
        courier.driven = True
        self._courier = courier
        self._now = 0.0
        self._asleep: list[tuple[float, int, _Sleeper]] = []
        self._order = count()
        self._cancelled = 0

    def start_clock(self) -> None:
        """Make this run poll seldom; the clock starts at 0 when it is created."""
        runner = _run.GLOBAL_RUN_CONTEXT.runner
        runner.io_manager = _SeldomPolled(runner)  # type: ignore[assignment]

    def current_time(self) -> float:
        """Return the virtual seconds since the start."""
        return self._now

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Jump to `deadline`, or to an earlier delivery or sleeper."""
        # trio calls this when no task can run. If a task waits for exactly that, with
        # `wait_all_tasks_blocked`, it must run before time moves.
        runner = _run.GLOBAL_RUN_CONTEXT.runner
        if runner.waiting_for_idle:
            return _FOREVER
        while not runner.runq:  # a delivery does not always wake a task
            due = self._courier.next_due
            wake = self._asleep[0][0] if self._asleep else inf
            first = min(due, wake, deadline)
            if first == inf:
                return _FOREVER
            self._now = max(self._now, first)
            if due == first:
                self._courier.deliver(self._now)
            elif wake == first:
                self._wake()
            else:
                break
        return 0

    def timer(self) -> _Timer:
        """Return a timer whose deadline can move; see `clusterkit.net.timer`."""
        return _Timer(self)

    def wake_at(self, deadline: float, sleeper: _Sleeper) -> None:
        """Wake a sleeper at `deadline`, instead of the one it had."""
        sleeper.deadline = deadline
        heappush(self._asleep, (deadline, next(self._order), sleeper))

    def _wake(self) -> None:
        """Wake the sleepers whose deadline has come."""
        asleep, now = self._asleep, self._now
        while asleep and asleep[0][0] <= now:
            deadline, _, sleeper = asleep[0]
            if sleeper.task is None or deadline != sleeper.deadline:
                heappop(asleep)
            elif sleeper.due is not None and (due := sleeper.due()) > now:
                sleeper.deadline = due
                heapreplace(asleep, (due, next(self._order), sleeper))
            else:
                heappop(asleep)
                sleeper.wake()

    def count_cancelled(self) -> None:
        """Count a cancelled sleeper; clean up the heap when it has many of them."""
        self._cancelled += 1
        if 2 * self._cancelled > len(self._asleep) + _MAX_CANCELLED:
            self._asleep = [item for item in self._asleep if item[2].task is not None]
            heapify(self._asleep)
            self._cancelled = 0


class SimScheduler:
    """Chooses the order in which trio runs tasks; it can pause some of them.

    It takes the place of trio's private random generator. trio lets that shuffle each
    batch of runnable tasks, so this can also take tasks out of the batch.

    Args:
        rng: Determines the order.
    """

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._thread = get_ident()
        self._held: dict[trio.lowlevel.Task, list[trio.lowlevel.Task]] = {}

    def __repr__(self) -> str:
        return f"<SimScheduler paused={len(self._held)}>"

    def pause(self, task: trio.lowlevel.Task) -> None:
        """Stop running a task and all tasks in its nurseries, until `resume`.

        Their deadlines still expire, and what they wait for still happens. They notice
        it when they run again. Only an `AwakeTimeout` stops with them.
        """
        self._held.setdefault(task, [])
        self._report_stalls()

    def resume(self, task: trio.lowlevel.Task) -> None:
        """Run a paused task and those in its nurseries again."""
        _run.GLOBAL_RUN_CONTEXT.runner.runq.extend(self._held.pop(task, ()))
        self._report_stalls()

    @property
    def has_paused(self) -> bool:
        """Whether any task is paused. An `ActorRunQueue` then takes no step without `shuffle`."""
        return bool(self._held)

    def shuffle(self, batch: list[Any]) -> None:
        """Put runnable tasks into a random order, without the paused ones."""
        if len(batch) > 1:
            self._generator().shuffle(batch)
        if self._held:
            batch[:] = [task for task in batch if not self._hold(task)]

    def random(self) -> float:
        """Return a random number from 0 to below 1, as trio's generator does."""
        return self._generator().random()

    def uniform(self, a: float, b: float) -> float:
        """Return a random number from `a` to `b`, as trio's generator does."""
        return self._generator().uniform(a, b)

    def _generator(self) -> Random:
        """Give a copy to a run of trio in another thread, such as the probe of an import."""
        return self._rng if get_ident() == self._thread else copy(self._rng)

    def _hold(self, task: trio.lowlevel.Task) -> bool:
        """Keep a runnable task for `resume` if it is paused; return whether it is."""
        if (root := self._paused_root(task)) is not None:
            self._held[root].append(task)
        return root is not None

    def _report_stalls(self) -> None:
        current_ticker().note_paused(lambda task: self._paused_root(task) is not None)

    def _paused_root(self, task: trio.lowlevel.Task) -> trio.lowlevel.Task | None:
        above: trio.lowlevel.Task | None = task
        while above is not None and above not in self._held:
            nursery = above.parent_nursery
            above = nursery.parent_task if nursery is not None else None
        return above


_sleep, _sleep_until = trio.sleep, trio.sleep_until


def _virtual_clock() -> VirtualClock | None:
    """Return the clock of the current run, if it is virtual and the caller may sleep on it.

    A module that is imported during a simulation can keep the two functions below, with
    `from trio import sleep`. So they must work in every later run.
    """
    if getattr(current_run.get(), "steps", None) is not None:
        return None  # a durable task's timers must show as cancel scopes
    runner = getattr(_run.GLOBAL_RUN_CONTEXT, "runner", None)
    return runner.clock if runner and type(runner.clock) is VirtualClock else None


async def virtual_sleep_until(deadline: float) -> None:
    """Sleep as `trio.sleep_until` does."""
    clock = _virtual_clock()
    if clock is not None and clock.current_time() < deadline < inf:
        await _Sleeper(clock).until(deadline)
    else:
        await _sleep_until(deadline)


async def virtual_sleep(seconds: float) -> None:
    """Sleep as `trio.sleep` does."""
    clock = _virtual_clock()
    if clock is not None and 0 < seconds < inf:
        await _Sleeper(clock).until(clock.current_time() + seconds)
    else:
        await _sleep(seconds)


@contextmanager
def fast_sleeps() -> Iterator[None]:
    """Make `trio.sleep` and `trio.sleep_until` use the run's `VirtualClock` directly."""
    before = trio.sleep, trio.sleep_until
    trio.sleep, trio.sleep_until = virtual_sleep, virtual_sleep_until
    try:
        yield
    finally:
        trio.sleep, trio.sleep_until = before


@contextmanager
def scheduled_by(scheduler: SimScheduler) -> Iterator[None]:
    """Make trio's choice of the next task reproducible.

    trio shuffles each batch of runnable tasks with a private generator, which this
    replaces by `scheduler`. The batch's own order may depend on object addresses, for
    example for cancel scopes with equal deadlines or tasks in a set. So this also sets
    trio's switch for Hypothesis, which first sorts the batch by the creation of the
    tasks.
    """
    before = _swap(scheduler, deterministic=True)
    try:
        yield
    finally:
        _swap(before[0], deterministic=before[1])


def _swap(rng: Any, *, deterministic: bool) -> tuple[Any, bool]:
    before = _run._r, _run._ALLOW_DETERMINISTIC_SCHEDULING  # noqa: SLF001
    _run._r = rng  # noqa: SLF001
    _run._ALLOW_DETERMINISTIC_SCHEDULING = deterministic  # type: ignore[misc]  # noqa: SLF001
    return before
