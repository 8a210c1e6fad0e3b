"""Detects handlers that await for too long, and logs where they wait.

A message costs nothing here. A few times in `stuck_after`, a sweep looks at the actors
that are busy, and compares the application's coroutines in them with those of the sweep
before. So it finds `init`, `terminate` and hooks as it finds handlers, and it does not
find an actor that waits for the node: for a restart, the store or another host.
"""

from __future__ import annotations

import logging
from math import inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.time_limits import (
    AsyncioWait,
    application_coroutine,
    awaitables,
    chain,
    frame_of,
    is_application,
    waiting_line,
    with_descendants,
)
from clusterkit.structured_logging import log
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from collections.abc import Iterator

    from trio.lowlevel import Task

    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.registry import Registry

logger = logging.getLogger("clusterkit.actors")

SWEEPS: Final = 4
"""Sweeps in `stuck_after`. A warning comes up to one sweep late."""

MIN_INTERVAL: Final = 0.01
"""Seconds between two sweeps at least, so that a tiny `stuck_after` cannot spin."""

YIELD_EVERY: Final = 256
"""Busy actors after which a sweep lets other tasks run."""

MAX_LINES: Final = 20
"""The most handlers that one sweep logs by name. If a server hangs, thousands of entities may
wait."""


class _Sighting:
    """One run of a handler, as the sweeps have seen it.

    Attributes:
        waits: What a concurrent handler waited for; a serial one has none.
        sweeps: How many later sweeps have found it unchanged. Time is counted in sweeps, so a
            process that was frozen raises no alarm when it goes on.
    """

    __slots__ = ("is_stuck", "process", "sweeps", "waits")

    def __init__(self, process: Process, waits: set[Any]) -> None:
        self.process = process
        self.waits = waits
        self.sweeps = 0
        self.is_stuck = False


class StuckHandlers:
    """The handlers of a node that await for too long.

    A serial handler holds up its actor, so its whole time counts. A concurrent one may be
    a loop that rightly never ends, so only the time at one `await` counts.

    Args:
        registry: The node's actors and entities.
        stuck_after: Seconds after which a handler is stuck.
    """

    def __init__(self, registry: Registry, stuck_after: float) -> None:
        self._registry = registry
        self._interval = max(stuck_after / SWEEPS, MIN_INTERVAL)
        self._seen: dict[Any, _Sighting] = {}  # by the handler's coroutine
        self._found = 0
        self._awaited: dict[Task, list[Any]] = {}  # during a sweep

    def __repr__(self) -> str:
        return f"<StuckHandlers {len(self.processes())}>"

    def processes(self) -> list[Process]:
        """Return the actor of each handler that is stuck."""
        return [
            seen.process
            for coroutine, seen in self._seen.items()
            if seen.is_stuck and frame_of(coroutine) is not None
        ]

    async def run(self) -> None:
        """Sweep until cancelled."""
        while True:
            await trio.sleep(self._interval)
            await self._sweep()

    async def _sweep(self) -> None:
        seen: dict[Any, _Sighting] = {}
        self._found = 0
        busy = [
            process
            for name, process in self._registry.table.items()
            if (not process.awaits_message or process.server._has_concurrent)  # noqa: SLF001
            and name == process.name
        ]
        for index, process in enumerate(busy, 1):
            for task, record in handlers_of(process):
                if (coroutine := application_coroutine(task)) is not None:
                    seen[coroutine] = self._look_at(process, task, record, coroutine)
            if index % YIELD_EVERY == 0:
                await trio.lowlevel.checkpoint()
        self._seen, self._awaited = seen, {}
        if self._found > MAX_LINES:
            log(logger, logging.WARNING, "handlers_stuck", more=self._found - MAX_LINES)

    def _on_asyncio(self, task: Task) -> list[Any]:
        """Return the coroutines of the asyncio tasks that a handler waits for."""
        spot = task.custom_sleep_data
        if isinstance(spot, AsyncioWait) and task not in self._awaited:
            self._awaited = spot.all_awaited()
        return self._awaited.get(task, [])

    def _look_at(
        self, process: Process, task: Task, record: list[Any] | None, coroutine: Any
    ) -> _Sighting:
        """Compare a handler with the sweep before; log it if it is stuck from now on."""
        waits: set[Any] = set()
        if (turn := process.task_turn()) is not None and task is turn.task:
            waits = {turn}  # it holds up the actor, so its whole time counts
        elif task is not process.task:
            waits = _waits_of(task, self._on_asyncio(task))
        seen = self._seen.get(coroutine)
        if seen is None or seen.waits != waits:
            return _Sighting(process, waits)
        seen.sweeps += 1
        name = handler_name(record, coroutine)
        handler = process.server._clusterkit_handlers.get(name)  # noqa: SLF001
        limit = (handler and handler.time_limit) or 0.0
        if not seen.is_stuck and seen.sweeps >= SWEEPS + limit / self._interval:
            seen.is_stuck = True
            self._found += 1
            if self._found <= MAX_LINES:
                fields = {"actor": process.name, "handler": name}
                fields["seconds"] = f"{seen.sweeps * self._interval:g}"
                at = waiting_line(task)
                log(logger, logging.WARNING, "handler_stuck", **fields, at=at)
        return seen


def handlers_of(process: Process) -> Iterator[tuple[Task, list[Any] | None]]:
    """Yield the tasks that may run a handler, each with its message if it has one."""
    if process.task is not None and not process.awaits_message:
        yield process.task, process.current and process.current[0]
    if (turn := process.task_turn()) is not None and turn.task is not None:
        yield turn.task, None
    for task, record in process.concurrent_tasks():
        if record[m.KIND] != m.OPEN:  # a stream has a timeout of its own
            yield task, record


def handler_name(record: list[Any] | None, coroutine: Any) -> str:
    """Return the event that a coroutine handles, or else the name of its method."""
    if record and record[m.KIND] in (m.CALL, m.CAST):
        event: str = record[m.EVENT]
        if not event.startswith("_"):  # the node's own message, as for a reminder
            return event
    return str(coroutine.__name__)


def _waits_of(task: Task, on_asyncio: list[Any]) -> set[Any]:
    """Return objects that stay the same for as long as a handler makes no progress."""
    chains = [list(awaitables(each)) for each in with_descendants(task)]
    chains += [list(chain(each)) for each in on_asyncio]
    if any(_is_pause(each) for waiting in chains for each in waiting):
        return {object()}
    return {waiting[-1] for waiting in chains}


def _is_pause(awaitable: object) -> bool:
    """Return whether a loop rightly waits here: in a sleep, for an event or a channel."""
    frame = frame_of(awaitable)
    if frame is None or is_application(frame):
        return False
    name = frame.f_code.co_name.removeprefix("virtual_")  # as the simulator names them
    if name in ("sleep", "sleep_until"):  # of either loop
        given = frame.f_locals
        return all(given.get(each) != inf for each in ("seconds", "deadline", "delay"))
    return name == "__anext__" or frame.f_code.co_qualname == "Queue.get"
