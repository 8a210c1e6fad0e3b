"""Moves the wall clocks of a simulation from one due time to the next.

Each part of a node that waits for the store's clock is a `ClockUser`, and tells when it is
due. The clocks jump only while none has work. Until then trio's time passes, so nothing is
missed: a skip that finds no quiet moment is a sleep.
"""

from __future__ import annotations

from itertools import chain
from math import ceil, inf
from typing import TYPE_CHECKING, Final, cast as typed

import trio

from clusterkit.entities.passivation import update_usage
from clusterkit.sagas.waits.waiting_verbs import SETTLED

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from clusterkit.entities.activation import Activation
    from clusterkit.runtime.process.tasks.run import Run
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.testing.runner import Simulation

QUIET: Final = 0.05
"""Virtual seconds without work before a jump. In this time a cast reaches its entity, which
loads its value and sets a reminder."""

PATIENCE: Final = 60.0
"""Virtual seconds after which the trace says what a skip waits for. At its end it then
stops waiting. A task that has worked for this long holds it up no longer."""

_FIRST_CHECK: Final = 0.01
_LONGEST_CHECK: Final = 0.5


async def skip(
    simulation: Simulation,
    seconds: float,
    waits: Callable[[], Iterable[tuple[object, float]]],
    runtimes: Callable[[], Iterable[Runtime]],
    jump: Callable[[float], None],
) -> None:
    """Carry out `ClusterSimulation.skip`.

    Args:
        simulation: Has the wall clock and the trace.
        seconds: How far to move that clock.
        waits: Returns what may have work, each with the seconds until then.
        runtimes: Returns those of the nodes that are not paused.
        jump: Moves all wall clocks by seconds.
    """
    end = simulation.wall() + seconds
    waited: dict[Run, float] = {}

    def all_waits() -> Iterator[tuple[object, float]]:
        return chain(waits(), *(_busy_tasks(one, waited) for one in runtimes()))

    while True:
        wait = await _quiet(simulation, all_waits, end)
        left = end - simulation.wall()
        if left <= 0:
            return
        # The store's clock rounds to microseconds.
        _jump_or_park(min(wait, left) + 1e-6, _idle_times(runtimes()), jump)


def _busy_tasks(
    runtime: Runtime, waited: dict[Run, float]
) -> Iterator[tuple[object, float]]:
    """Yield the tasks of a node that a skip waits for. Older ones may never end.

    The age of a task counts from when it last waited in a step; `waited` keeps these times.
    """
    now = runtime.now()
    for tasks in runtime.registry.tasks.values():
        for run in tasks.runs:
            if run.is_waiting:
                waited[run] = now
            elif now - waited.get(run, run.began) < PATIENCE:
                yield tasks, 0.0
    for run in [run for run in waited if run.tasks.process.runtime is runtime]:
        entity = _entity_of(run)
        if entity.state == "closing" or not entity.is_settled:  # it may store an alarm
            yield entity, 0.0
        elif run.finished.is_set() or not entity.is_running:
            del waited[run]


def _entity_of(run: Run) -> Activation:
    """Return the entity of a task that has steps."""
    return typed("Activation", run.tasks.process)


def _idle_times(runtimes: Iterable[Runtime]) -> dict[Activation, float]:
    """Return the entities with a waiting task, each with the seconds until it goes idle."""
    idle_in = {}
    for runtime in runtimes:
        now, every = runtime.now(), runtime.registry.tasks.values()
        for entity in (
            _entity_of(r) for one in every for r in one.runs if r.is_waiting
        ):
            update_usage(entity, now)
            if not entity.stays_for_timer():
                idle_in[entity] = entity.used_at + entity.kind.idle - now
    return idle_in


def _jump_or_park(
    seconds: float,
    idle_in: dict[Activation, float],
    jump: Callable[[float], None],
) -> None:
    """Jump by some seconds, or only until one of these entities goes idle; then close it."""
    jumped = 0.0
    for entity in sorted(idle_in, key=idle_in.__getitem__):
        # Whole seconds let many entities share a stop.
        stop = ceil(min(max(idle_in[entity], SETTLED), seconds)) + 1e-6
        if stop >= seconds:
            break
        if stop > jumped:
            jump(stop - jumped)
            jumped = stop
        if entity.is_idle():
            seconds = stop
    if seconds > jumped:
        jump(seconds - jumped)
    for entity, wait in idle_in.items():
        entity.used_at -= seconds
        if wait <= seconds and entity.is_idle():
            entity.close("idle")


async def _quiet(
    simulation: Simulation,
    waits: Callable[[], Iterable[tuple[object, float]]],
    end: float,
) -> float:
    """Wait until there has been no work for a while; return the seconds until the next."""
    began, check, is_told = simulation.now, _FIRST_CHECK, False
    was_quiet = False
    while True:
        first, wait = min(waits(), key=lambda item: item[1], default=(None, inf))
        if wait > 0 and was_quiet:
            return wait
        if was_quiet := wait > 0:
            await trio.sleep(QUIET)
            continue
        if simulation.now > began + PATIENCE:
            if not is_told:
                simulation.trace(f"the skip waits for {first!r}")
                is_told = True
            if simulation.wall() > end + PATIENCE:
                return wait
        await trio.sleep(check)
        check = min(2 * check, _LONGEST_CHECK)
