"""Drivers, which run trio's scheduler inside an asyncio loop (trio's "guest mode").

A *pass* is one iteration of that scheduler: it handles I/O events, expires deadlines,
and runs the tasks that are ready.

`Driver` uses trio's public guest mode. That waits for sockets in a helper thread, so
each wait costs two switches between threads. `EpollDriver` lets the asyncio loop watch
trio's epoll descriptor instead, which needs private parts of trio. `best_driver` tests
once, in a separate loop, whether that works.

`EpollDriver` is the optimization that `clusterkit.shortcuts` calls `guest`. Without it
a single call takes 5 times the CPU time within a process, and 1.8 times to another one
(`tests/bench/fronts.py`).

`EpollDriver` polls trio's sockets if the descriptor is readable, or if its last poll is
a millisecond old. So after the loop was blocked, replies that have arrived are read
before their calls time out.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import sys
from contextlib import suppress
from contextvars import Context
from functools import cache
from math import ceil, inf
from threading import Timer, get_ident
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.clock import monotonic
from clusterkit.runtime.running_clock import RealClock
from clusterkit.shortcuts import is_on
from clusterkit.trio_internals import FAILED, PROBE_SECONDS, expect, failure_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

PASSES: Final = 9
TICK_SECONDS: Final = 0.001
"""trio yields to the asyncio loop after `PASSES` passes, or after `TICK_SECONDS`."""

POLL_SECONDS: Final = 0.001
"""Seconds after which trio's sockets are polled again. After a longer delay, replies
that have arrived must be read before any deadline is checked."""

FROZEN_SECONDS: Final = 60.0
"""If the loop's clock is wrong by more, a test has replaced it. A thread is then the timer."""

_NO_EVENTS: Final = ()


class _PollClock(RealClock):
    """The clock of `Driver`, which keeps a blocked loop from causing false timeouts.

    trio's guest mode polls its sockets first, and then queues the next pass in the
    asyncio loop. That pass begins by expiring deadlines. This clock gives it the time
    of the poll instead of the current time. So replies that arrived while the loop was
    blocked are read, in the following pass, before their deadlines expire.

    Attributes:
        polled_at: The time of the last poll.
        pass_thread: The id of the thread that begins a pass, until it reads the time.
    """

    def __init__(self) -> None:
        self.polled_at = 0.0
        self.pass_thread: int | None = None

    def current_time(self) -> float:
        """Return the time, in any thread."""
        if self.pass_thread is not None and self.pass_thread == get_ident():
            self.pass_thread = None
            return self.polled_at
        return super().current_time()


class Driver:
    """Runs trio in an asyncio loop of this thread.

    `on_end` is called after trio has ended, with the error that ended it or None.

    Attributes:
        is_awake: Whether a pass is running. If a callback of the loop sees that, a handler
            runs the loop once more, as nest_asyncio allows.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        on_end: Callable[[BaseException | None], object],
    ) -> None:
        self.loop = loop
        self._on_end = on_end
        self._context = Context()  # a copy of the caller's would outlive the caller
        self._next_pass: Callable[[], object] | None = None
        self._is_over = self.is_awake = False
        self._clock = _PollClock()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} in {self.loop!r}>"

    def start(self, main: Callable[[], Awaitable[object]]) -> None:
        """Start trio. From now on the loop's callbacks may start and wake its tasks."""
        on_interrupt = signal.getsignal(signal.SIGINT)
        self._loop_hooks = sys.get_asyncgen_hooks()
        self._context.run(
            trio.lowlevel.start_guest_run,
            main,
            run_sync_soon_threadsafe=self._queue_pass_threadsafe,
            run_sync_soon_not_threadsafe=self._queue_pass,
            done_callback=self._on_done,
            host_uses_signal_set_wakeup_fd=True,
            clock=self._trio_clock(),
        )
        self._hooks = sys.get_asyncgen_hooks()
        # Restore the program's handler. trio's would end the nodes, but not the program.
        if signal.getsignal(signal.SIGINT) is not on_interrupt:
            signal.signal(signal.SIGINT, on_interrupt)

    def move_to(self, loop: asyncio.AbstractEventLoop) -> None:
        """Continue in another loop of this thread, since the previous one is closed."""
        self.loop = loop
        loop.call_soon(self._run_queued_pass, context=self._context)

    def disown(self) -> None:
        """Abandon this trio run in a forked child, so that the thread can start another.

        The parent waits on the same epoll descriptor, and would miss the events that
        the child reads.
        """
        self._is_over = True
        if sys.get_asyncgen_hooks() == self._hooks:
            sys.set_asyncgen_hooks(*self._loop_hooks)
        run: Any = sys.modules.get("trio._core._run")
        with suppress(AttributeError):  # then trio itself refuses another run
            run.GLOBAL_RUN_CONTEXT.__dict__.clear()

    def _trio_clock(self) -> RealClock:
        return self._clock

    def _queue_pass(self, next_pass: Callable[[], object]) -> None:
        self._clock.polled_at, self._next_pass = self._clock.current_time(), next_pass
        self.loop.call_soon(self._run_queued_pass, context=self._context)

    def _queue_pass_threadsafe(self, next_pass: Callable[[], object]) -> None:
        self._clock.polled_at, self._next_pass = self._clock.current_time(), next_pass
        with suppress(RuntimeError):  # the loop is closed; `move_to` runs the pass
            self.loop.call_soon_threadsafe(self._run_queued_pass, context=self._context)

    def _run_queued_pass(self) -> None:
        next_pass = self._next_pass
        if next_pass is not None and not self._is_over:
            self._next_pass = None
            self._restore_hooks()
            self._clock.pass_thread = get_ident()
            self.is_awake = True
            try:
                next_pass()
            finally:
                self.is_awake = False

    def _restore_hooks(self) -> None:
        """Restore trio's hooks for async generators, which each run of the loop replaces."""
        if sys.get_asyncgen_hooks() != self._hooks:
            sys.set_asyncgen_hooks(*self._hooks)

    def _on_done(self, outcome: Any) -> None:
        self._end(getattr(outcome, "error", None))

    def _end(self, error: BaseException | None) -> None:
        self._is_over = True
        if error is not None and isinstance(
            error.__cause__, KeyboardInterrupt | SystemExit
        ):
            error = error.__cause__  # a signal's handler has raised it within trio
        self._on_end(error)


class EpollDriver(Driver):
    """Runs trio's passes from asyncio callbacks, without a helper thread.

    The callbacks are a reader on trio's epoll descriptor, a timer and `call_soon`. Each
    of them runs one *tick*, which is a batch of passes.
    """

    def start(self, main: Callable[[], Awaitable[object]]) -> None:
        """Start trio's guest mode, and take over its scheduler before the first pass.

        If a private name of trio is missing, this raises, and the public guest mode
        continues.
        """
        super().start(main)
        next_pass: Any = self._next_pass
        self._runner = runner = next_pass.__self__.runner
        self._send = next_pass.__self__.unrolled_run_gen.send
        self._poll = runner.io_manager.get_events
        # The attributes in this thread, which are quicker than the thread-local object.
        self._library = vars(sys.modules["trio._core._run"].sniffio_library)
        epoll = runner.io_manager._epoll.fileno()  # noqa: SLF001
        # trio calls this when the loop's code wakes a task or moves a deadline. The
        # runner has slots, so only a subclass can replace a method.
        members = {"__slots__": (), "force_guest_tick_asap": self._wake}
        runner.__class__ = type("Runner", (type(runner),), members)
        # A duplicate, since trio closes its descriptor before the reader can be removed.
        self._descriptor = os.dup(epoll)
        self._next_pass = None
        self._watch()

    def move_to(self, loop: asyncio.AbstractEventLoop) -> None:
        """Continue in another loop of this thread, since the previous one is closed."""
        self.loop = loop
        self._watch()

    def _trio_clock(self) -> RealClock:
        """Return a plain clock, since this driver polls at the start of a pass."""
        return RealClock()

    def _watch(self) -> None:
        """Reset the state of the ticks, and let the loop watch trio's epoll descriptor."""
        self._timer: asyncio.TimerHandle | Timer | None = None
        self._timer_due = inf
        self._polled = -inf
        # Whether a tick is running, whether one is scheduled, and whether one is
        # needed.
        self.is_awake = self._is_queued = self._has_work = False
        self._read()

    def _read(self) -> None:
        self._is_paused = False
        self._context.copy().run(self.loop.add_reader, self._descriptor, self._on_ready)
        self._wake()

    def as_trio(
        self, run_woken: Callable[..., None], wake: object, argument: object, now: float
    ) -> bool:
        """Call `ActorRunQueue.run_woken`, which takes steps of trio's tasks, as a pass would.

        The caller's asyncio task is hidden meanwhile. Otherwise `asyncio.timeout` in an actor
        on trio would cancel that task. The result says whether the task is cancelled afterwards.
        """
        loop, library = self.loop, self._library
        task, was_awake = asyncio.current_task(loop), self.is_awake
        if not was_awake and sys.get_asyncgen_hooks() != self._hooks:
            self._restore_hooks()
        name, library["name"], self.is_awake = library.get("name"), "trio", True
        if task is not None:
            asyncio._leave_task(loop, task)  # noqa: SLF001 - for authors of loops
        try:
            run_woken(wake, argument, now)
        finally:
            if task is not None:
                asyncio._enter_task(loop, task)  # noqa: SLF001
            library["name"], self.is_awake = name, was_awake
            if not was_awake:
                if self._is_paused:  # a nested loop has run
                    self._read()
                elif self._has_work:
                    self._wake()
        return task is not None and task.cancelling() > 0

    def call_soon(self, function: Callable[[], None]) -> None:
        """Call a function once the loop has run the callbacks that are ready now."""
        self.loop.call_soon(function, context=self._context)

    def _wake(self) -> None:
        self._has_work = True
        if not (self.is_awake or self._is_queued):
            self._is_queued = True
            try:
                self.loop.call_soon(self._on_queued, context=self._context)
            except RuntimeError:  # trio is in the middle of waking a task
                if not self.loop.is_closed():
                    raise

    def _on_queued(self) -> None:
        self._is_queued = False
        if self._has_work:
            self._tick()

    def _on_ready(self) -> None:
        self._polled, self._has_work = -inf, True
        if not self._is_queued:
            self._tick()

    def _on_time(self) -> None:
        self._timer, self._timer_due, self._has_work = None, inf, True
        if not self._is_queued:
            self._tick()

    def _tick(self) -> None:
        """Run trio until it has to wait, or has used up its time slice."""
        if self._is_over or self.is_awake:
            self._pause()
            return
        self._restore_hooks()
        library = self._library
        before, library["name"] = library.get("name"), "trio"
        self.is_awake = True
        try:
            timeout = self._run_passes()
        except StopIteration:
            self._unwatch()
            self._on_done(self._runner.main_task_outcome)
        except trio.TrioInternalError as error:
            self._unwatch()
            self._end(error)
        except BaseException:  # Ctrl-C between two passes; the loop may run again
            self.is_awake = False
            self._wake()
            raise
        else:
            self.is_awake = self._has_work = False
            if timeout <= 0:
                self._wake()
            else:
                self._wake_after(timeout)
        finally:
            library["name"] = before
            if self._is_paused and not self._is_over:
                self._read()

    def _pause(self) -> None:
        """Leave the work to the running tick. Until its end a nested loop would spin."""
        if not self._is_over:
            self._is_paused = True
            self.loop.remove_reader(self._descriptor)

    def _run_passes(self) -> float:
        """Run a batch of passes; return the seconds until trio needs the next one."""
        now = monotonic()
        until = now + TICK_SECONDS
        for _ in range(PASSES):
            if now - self._polled < POLL_SECONDS:
                timeout: float = self._send(_NO_EVENTS)
            else:
                self._polled = now
                timeout = self._send(self._poll(0))
            if timeout > 0 or (now := monotonic()) >= until:
                break
        return timeout

    def _wake_after(self, seconds: float) -> None:
        """Set the timer, unless an earlier one is set: most deadlines never expire."""
        due = monotonic() + seconds
        if due < self._timer_due:
            if self._timer is not None:
                self._timer.cancel()
            self._timer_due = due
            if abs(self.loop.time() + seconds - due) > FROZEN_SECONDS:
                self._timer = Timer(seconds, self._on_time_in_thread)
                self._timer.daemon = True
                self._timer.start()
                return
            # uvloop rounds to milliseconds, and would spin until the deadline.
            self._timer = self.loop.call_later(
                ceil(seconds * 1000) / 1000, self._on_time, context=self._context
            )

    def _on_time_in_thread(self) -> None:
        with suppress(RuntimeError):  # the loop is closed; `move_to` runs a tick
            self.loop.call_soon_threadsafe(self._on_time, context=self._context)

    def _unwatch(self) -> None:
        self.loop.remove_reader(self._descriptor)
        os.close(self._descriptor)
        if self._timer is not None:
            self._timer.cancel()


async def _probe() -> None:
    """Test that `EpollDriver` wakes an idle trio for an event, a deadline and a socket."""
    import sniffio  # noqa: PLC0415 - it comes with trio, which may do without it one day

    loop = asyncio.get_running_loop()
    stages: asyncio.Queue[object] = asyncio.Queue()
    ended: asyncio.Future[BaseException | None] = loop.create_future()
    woken, scope, main_scope = trio.Event(), trio.CancelScope(), trio.CancelScope()
    reader, writer = socket.socketpair()

    async def main() -> None:
        with main_scope:
            stages.put_nowait(sniffio.current_async_library())
            await woken.wait()
            with scope:
                stages.put_nowait("event")
                await trio.sleep_forever()
            stages.put_nowait("deadline")
            await trio.lowlevel.wait_readable(reader)
            stages.put_nowait("socket")

    async def reach(stage: str) -> None:
        found = await asyncio.wait_for(stages.get(), PROBE_SECONDS / 4)
        expect(f"the next stage is {stage!r}, not {found!r}", holds=found == stage)
        for _ in range(3):
            await asyncio.sleep(0)

    with reader, writer:
        try:
            EpollDriver(loop, ended.set_result).start(main)
            await reach("trio")
            woken.set()
            await reach("event")
            scope.deadline = trio.current_time() + 0.001
            await reach("deadline")
            writer.send(b".")
            await reach("socket")
        finally:  # a run that is left behind would end within another one
            main_scope.cancel()
            await asyncio.wait([ended], timeout=PROBE_SECONDS / 4)
    expect("the run ends without an error", holds=ended.result() is None)


def _run_probe() -> None:
    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        runner.run(_probe())


@cache
def _failure() -> str | None:
    """Return why `EpollDriver` does not work with this trio; None if it does."""
    return failure_of(_run_probe)


def best_driver() -> type[Driver]:
    """Return `EpollDriver` if it works with this trio, else note why in `FAILED`."""
    if not is_on("guest"):
        return Driver
    if (failure := _failure()) is not None:
        FAILED["guest"] = failure
        return Driver
    return EpollDriver
