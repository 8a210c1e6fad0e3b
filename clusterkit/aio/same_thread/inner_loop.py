"""`InnerLoop`: an asyncio loop that trio drives, for a node that started without one.

`cluster-cli run` and `clusterkit.blocking` find out that they need a loop only when the
first `aio.GenServer` starts. A factory or a supervisor may create one at any time. trio
is already running by then, so it stays the outer loop, and keeps its signal handling
and its speed.

trio watches the selector of the asyncio loop. When that loop has work, trio runs it for
a few iterations, which is called a *time slice* here. That happens between two
iterations of trio's scheduler, where no trio task is current. From Python 3.12 on, a handler
runs up to its first wait without a time slice (`InnerLoop.start_task`).

Only public names of asyncio and trio are used.
"""

from __future__ import annotations

import asyncio
import selectors
import sys
from contextlib import contextmanager
from math import inf
from threading import get_ident
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.aio.same_thread.loop_binding import bind_loop, start_task
from clusterkit.bridge.loop_on_demand import given_loop, may_start_loop

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterator

    from clusterkit.runtime.runtime import Runtime

MAX_ITERATIONS: Final = 4
"""The most iterations of the asyncio loop in one time slice."""

CLEAN_UP_SECONDS: Final = 1.0
"""Seconds in which the tasks that actors have left behind may end."""

NO_NESTING: Final = (
    "this event loop is already running, and a nested run cannot wait in it: make the "
    "handler `async def` and await the coroutine, or run it in `asyncio.to_thread`"
)

_open: Final[set[InnerLoop]] = set()
"""Keeps the open loops alive in a forked child. Otherwise the garbage collector would run
the `finally` blocks of their tasks, on sockets that the parent still uses."""


def start_loop(runtime: Runtime) -> bool:
    """Bind a running node to an asyncio loop; return False if it may not have one."""
    if runtime.nursery is None or not may_start_loop(runtime):
        return False
    # The node uses a loop that it was given, if there is one.
    bind_loop(runtime, given_loop(runtime) or InnerLoop(), runtime.nursery)
    return True


class _Selector(selectors.DefaultSelector):
    """A selector that never blocks.

    It ends the time slice when the loop would have to wait, or after `MAX_ITERATIONS`.

    Attributes:
        is_readable: Whether trio has seen that a socket is ready.
        iterations: How many iterations the loop has made in this time slice.
        wait: Seconds for which the loop has nothing to do, unless a socket is ready.
    """

    def __init__(self, on_iteration: Callable[[bool], None]) -> None:
        super().__init__()
        self._on_iteration = on_iteration
        self.is_readable, self.iterations, self.wait = False, 0, 0.0

    def select(self, timeout: float | None = None) -> list[Any]:
        """Return the sockets that are ready now."""
        ready = super().select(0) if self.is_readable else []
        self.is_readable = False
        self.iterations += 1
        self.wait = 0.0 if ready else inf if timeout is None else timeout
        self._on_iteration(self.wait > 0 or self.iterations >= MAX_ITERATIONS)
        return ready


class InnerLoop(asyncio.SelectorEventLoop, trio.abc.Instrument):
    """A real asyncio loop that the current trio run drives until the run ends."""

    def __init__(self) -> None:
        self._has_work, self._is_in_slice = True, False
        self._hooks: tuple[
            Any, ...
        ] = ()  # for async generators, from the first slice on
        self._idle = trio.lowlevel.ParkingLot()
        self._timer = trio.CancelScope()
        self._due = inf
        # The thread that is starting or closing the loop; `is_running` is False for it.
        self._entering: int | None = get_ident()
        self._poller = _Selector(self._on_iteration)
        super().__init__(self._poller)
        self._entering = None
        _open.add(self)
        trio.lowlevel.add_instrument(self)
        # Not in the node's nursery: its actors need the loop until they have ended.
        trio.lowlevel.spawn_system_task(self._main, name="asyncio")

    def start_task(
        self, coroutine: Coroutine[Any, Any, None], name: str
    ) -> asyncio.Task[None]:
        """Start a task between two time slices, eagerly if possible.

        It overtakes no work that waits for a slice, or a row of handlers could fill a queue
        before its reader runs. The loop must close the async generators that the task begins,
        so its hooks apply.
        """
        if self._has_work or not self._hooks:
            return self.create_task(coroutine, name=name)
        former = sys.get_asyncgen_hooks()
        sys.set_asyncgen_hooks(*self._hooks)
        try:
            return start_task(self, coroutine, name)
        finally:
            sys.set_asyncgen_hooks(*former)

    # Overrides of the asyncio loop:

    def is_running(self) -> bool:
        """Return True, even between two time slices.

        The base class refuses to start or close a running loop, so it gets False then.
        """
        return not self.is_closed() and self._entering != get_ident()

    def run_until_complete(self, future: Any) -> Any:
        """Add the remedy to a refusal. Under nest_asyncio, work that must wait ends so."""
        try:
            return super().run_until_complete(future)
        except RuntimeError as error:
            if not str(error).startswith(("Event loop stopped", "This event loop is")):
                raise
            raise RuntimeError(NO_NESTING) from error

    def call_soon(self, *args: Any, **options: Any) -> asyncio.Handle:  # type: ignore[override]
        """Schedule a callback; trio's tasks do that too, when they set a future."""
        self._wake()
        return super().call_soon(*args, **options)

    def call_at(self, *args: Any, **options: Any) -> asyncio.TimerHandle:  # type: ignore[override]
        """Schedule a callback for a time."""
        self._wake()
        return super().call_at(*args, **options)

    def _on_iteration(self, is_last: bool) -> None:  # noqa: FBT001
        if self._is_in_slice:  # else a handler runs the loop, as nest_asyncio allows
            self._entering, self._has_work = None, False
            self._hooks = self._hooks or sys.get_asyncgen_hooks()
        if is_last:
            self.stop()

    def _wake(self) -> None:
        if not self._has_work:
            self._has_work = True
            if not self._is_in_slice:  # else the end of the slice does this
                self._idle.unpark()

    # On trio:

    def after_io_wait(self, timeout: float) -> None:
        """Run a time slice if there is work; trio calls this before it runs its tasks."""
        if not self._has_work:
            return
        self._entering, self._is_in_slice = get_ident(), True
        try:
            with _named_asyncio():
                self.run_forever()
        except (SystemExit, KeyboardInterrupt) as error:  # not from an actor's method
            message = "a task or callback that belongs to no actor cannot end the node"
            self.call_exception_handler({"message": message, "exception": error})
            self._has_work = True
        self._poller.iterations, self._is_in_slice = 0, False
        if self._has_work or not self._poller.wait:
            self._has_work = True
            self._idle.unpark()
        else:
            self._due = self._timer.deadline = trio.current_time() + self._poller.wait

    async def _watch(self) -> None:
        """Request a time slice whenever a socket is ready, a timer is due or work is left."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_sockets)
            while True:
                with trio.CancelScope(deadline=self._due) as self._timer:
                    await self._keep_awake()
                self._due, self._has_work = inf, True

    async def _watch_sockets(self) -> None:
        while True:
            await trio.lowlevel.wait_readable(self._poller)
            self._poller.is_readable = self._has_work = True
            await trio.lowlevel.checkpoint()  # the time slice runs before this returns

    async def _keep_awake(self) -> None:
        """Keep trio from sleeping while the loop has work."""
        while True:
            if self._has_work:
                await trio.lowlevel.checkpoint()
            else:
                await self._idle.park()

    async def _main(self) -> None:
        try:
            await self._watch()
        finally:
            with trio.move_on_after(CLEAN_UP_SECONDS, shield=True) as scope:
                self.create_task(_clean_up(self, scope))
                await self._watch()
            trio.lowlevel.remove_instrument(self)
            self._entering = get_ident()
            self.close()
            _open.discard(self)


async def _clean_up(loop: asyncio.AbstractEventLoop, scope: trio.CancelScope) -> None:
    """Cancel the loop's remaining tasks, as `asyncio.run` does; then cancel `scope`."""
    left = asyncio.all_tasks() - {asyncio.current_task()}
    for task in left:
        task.cancel()
    if left:
        await asyncio.wait(left)
    await loop.shutdown_asyncgens()
    scope.cancel()


@contextmanager
def _named_asyncio() -> Iterator[None]:
    """Make sniffio report "asyncio" instead of "trio", since anyio and httpx ask it."""
    names = getattr(sys.modules.get("sniffio"), "thread_local", None)
    if names is None:
        yield
        return
    former, names.name = names.name, "asyncio"
    try:
        yield
    finally:
        names.name = former
