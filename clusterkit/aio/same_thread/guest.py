"""`Guest`: a node or client that runs in the program's asyncio loop (`run_in="loop"`).

The name comes from trio's "guest mode", in which another event loop drives trio. trio
allows only one run in a thread, so all guests of a loop share one. That run starts with
the first guest. The last guest reports its end only after the run has ended, so the
thread is then free for `trio.run`.

A guest never busy-polls its sockets, and leaves signals to the program. If Python exits
while a guest's `async with` block is open, the guest runs the loop once more to end the
node. If that loop is closed, a new one takes its place, and only actors on trio can run
`terminate`.
"""

from __future__ import annotations

import asyncio
import os
import threading
from contextlib import closing, suppress
from contextvars import copy_context
from dataclasses import replace
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.aio.same_thread.driver import EpollDriver, best_driver
from clusterkit.aio.same_thread.loop_binding import bind_loop
from clusterkit.bridge.creation import refuse_gevent
from clusterkit.bridge.thread import NodeThread
from clusterkit.cluster.platform import Platform
from clusterkit.errors import ConfigError
from clusterkit.runtime.time_slice import TIME_SLICES, TimeSlices

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractAsyncContextManager

    from clusterkit.node.messaging import Messaging
    from clusterkit.runtime.runtime import Runtime

PAUSE: Final = 30
"""Seconds for which the loop of a client may be blocked before nodes close its sessions.
A node gets no such allowance, since the other members must take over its work."""

OTHER_LOOP: Final = (
    'another asyncio loop of this thread has a node or client with run_in="loop", and a '
    "thread can have only one such loop: end that block first, or use one loop for both "
    "(in pytest-asyncio, the same loop_scope)"
)
OTHER_TRIO: Final = (
    'run_in="loop" needs a thread in which trio does not run yet: use '
    'clusterkit.create_cluster or create_client here, or run_in="thread"'
)


class Guest(NodeThread):
    """A node or client that runs in the thread of the current asyncio loop.

    `create` is `create_cluster` or `create_client`, and `options` are its arguments.
    Await `prepare_thread` before calling `start`.
    """

    def __init__(
        self,
        create: Callable[..., AbstractAsyncContextManager[Messaging]],
        options: dict[str, Any],
    ) -> None:
        refuse_gevent()
        # The platform that the program has passed, before this class adjusts it.
        self._given: Platform = options["platform"] or Platform()
        # Polling would keep the program's loop from ever sleeping.
        platform = replace(self._given, may_poll=False, observe=self._bind, pause=PAUSE)
        options = {**options, "platform": platform}
        super().__init__(partial(create, **options), options["config"])
        self.loop = self._loop = asyncio.get_running_loop()
        self._thread = threading.current_thread()
        self._finished = threading.Event()

    @cached_property
    def node(self) -> Any:
        """The node. Its actors need it while it is still starting."""
        return self.runtime.node

    @property
    def is_stalled(self) -> bool:
        """Whether the node's loop has stopped."""
        return not self._shared.driver.loop.is_running()

    def _bind(self, runtime: Runtime) -> None:
        """Tie the node to this loop, as soon as its runtime exists."""
        binding = bind_loop(runtime, self._loop, self)
        binding.bridge.driver = self._shared.driver
        if isinstance(driver := self._shared.driver, EpollDriver):
            binding.bridge.as_trio = driver.as_trio
            runtime.runs.after_pass = driver.call_soon
        if self._given.observe is not None:
            self._given.observe(runtime)

    def _adopt(self, node: Messaging) -> None:
        """Keep the node, now that it has started."""
        self.node = node

    def _launch(self) -> None:
        """Start the node as a task of this thread's trio run."""
        self._shared = _thread_state.run or _SharedRun(self._loop)
        self._shared.guests.append(self)
        trio.lowlevel.spawn_system_task(self._run_as_guest, context=copy_context())

    async def _run_as_guest(self) -> None:
        try:
            await self._main()
        except GeneratorExit:  # Python exits while trio is still running
            raise
        except BaseException as error:  # noqa: BLE001 - the program gets it
            self.cause = error
        self._shared.release(self)

    def finish(self, error: BaseException | None = None) -> None:
        """Report the node's end to the program. `error` is the one that ended trio."""
        self.cause = error or self.cause
        self._finish()
        self._finished.set()

    def _join(self) -> bool:
        """Wait for the end when Python exits with the block still open."""
        if not self.is_current:
            return self._loop.is_running() and self._finished.wait(self.end_timeout)
        loop = self._shared.driver.loop
        if loop.is_closed():
            with closing(asyncio.new_event_loop()) as loop:
                loop.run_until_complete(self._shared.end())
        else:
            loop.run_until_complete(self._shared.end())
        return self.is_over


class _SharedRun:
    """The trio run that all guests of this thread share.

    Attributes:
        driver: Runs trio in the asyncio loop.
        guests: The guests that have not finished.
        no_guests: Set when the last guest has ended. The run then accepts no new one.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.guests: list[Guest] = []
        self.no_guests = trio.Event()
        self._waiters: list[asyncio.Future[None]] = []
        self.driver = best_driver()(loop, self._on_end)
        self.driver.start(self.no_guests.wait)
        TIME_SLICES.set(TimeSlices())
        _thread_state.run = self
        _runs.add(self)

    def release(self, guest: Guest) -> None:
        """Finish a guest whose node has ended; the last one finishes after the run."""
        if self.guests == [guest]:
            self.no_guests.set()
        else:
            self.guests.remove(guest)
            guest.finish()

    def _on_end(self, error: BaseException | None) -> None:
        _thread_state.run = None
        _runs.discard(self)
        for guest in self.guests:
            guest.finish(error)
        for waiter in self._waiters:
            if not (waiter.done() or waiter.get_loop().is_closed()):
                waiter.set_result(None)

    async def end(self) -> None:
        """End all guests, and wait for trio to end, up to their shutdown timeout."""
        loop = asyncio.get_running_loop()
        if self.driver.loop is not loop:
            self.driver.move_to(loop)
        for guest in self.guests:
            guest.leave()
        self._waiters.append(ended := loop.create_future())
        with suppress(TimeoutError):  # the callers check what has ended
            await asyncio.wait_for(ended, max(g.end_timeout for g in self.guests))


class _ThreadState(threading.local):
    run: _SharedRun | None = None


_thread_state: Final = _ThreadState()

_runs: Final[set[_SharedRun]] = set()
"""The runs of all threads. This keeps them alive in a forked child. Otherwise the garbage
collector would run their tasks' `finally` blocks, on sockets that the parent still uses."""


async def prepare_thread() -> None:
    """Wait until the running loop can run a guest.

    Guests that a closed loop has left behind are ended first.

    Raises:
        ConfigError: trio runs in this thread, and not as a guest of this loop.
    """
    loop = asyncio.get_running_loop()
    while (run := _thread_state.run) is not None:
        if run.driver.loop is not loop and not run.driver.loop.is_closed():
            raise ConfigError(OTHER_LOOP)
        if run.driver.loop is loop and not run.no_guests.is_set():
            return
        await run.end()
    if trio.lowlevel.in_trio_run():
        raise ConfigError(OTHER_TRIO)


def refuse_guests() -> None:
    """Raise a `ConfigError` if a guest keeps `trio.run` from starting in this thread."""
    if _thread_state.run is not None:
        raise ConfigError(
            'a node or client with run_in="loop" is open in this thread, so trio cannot '
            "start here: end its block first; in pytest, give its fixture a scope that "
            "ends before this test"
        )


def _disown() -> None:
    """Abandon the parent's trio run in a forked child."""
    if _thread_state.run is not None:
        _thread_state.run.driver.disown()
        _thread_state.run = None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disown)
