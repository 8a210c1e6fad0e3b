"""Tries the virtual clock and the scheduler on the installed trio, once in a process.

They use trio's internals. If those have changed, a simulation would hang, crash or differ
from run to run, and the application would get the blame.
"""

from __future__ import annotations

from functools import cache
from itertools import permutations
from random import Random
from typing import Any, Final

import trio
from trio.testing import wait_all_tasks_blocked

from clusterkit.errors import ConfigError
from clusterkit.testing.pipe import Courier
from clusterkit.testing.virtual_clock import (
    SimScheduler,
    SimWaiter,
    VirtualClock,
    scheduled_by,
    virtual_sleep,
)
from clusterkit.trio_internals import expect, failure_of, without_task

KNOWN_TRIO: Final = "trio>=0.30,<0.36"
"""The releases that the simulator is known to work with."""


def require_known_trio() -> None:
    """Raise unless the simulator works with the installed trio.

    Raises:
        ConfigError: It does not. The text says what has changed.
    """
    if (failure := _failure()) is not None:
        raise ConfigError(
            f"the simulator does not work with trio {trio.__version__}, whose private "
            f"parts have changed: {failure}; run these tests with '{KNOWN_TRIO}', or "
            "update clusterkit. Real nodes are not affected"
        )


@cache
def _failure() -> str | None:
    scheduler = _Fixed(Random(0))  # noqa: S311 - no secret

    def probe() -> None:
        trio.run(_try_all, scheduler, clock=VirtualClock(Courier()))

    try:
        with scheduled_by(scheduler):  # not in the probe's thread, which may hang
            return failure_of(probe)
    except AttributeError as error:
        return repr(error)


async def _try_all(scheduler: _Fixed) -> None:
    await _try_order(scheduler)
    await _try_waiting(scheduler)
    await _try_time()
    is_seen = without_task(trio.lowlevel.in_trio_task)
    expect("trio's task can be hidden from asyncio", holds=not is_seen)


class _Fixed(SimScheduler):
    """Rearranges each batch of three tasks as `order` says, and not at random."""

    order: tuple[int, ...] = ()

    def shuffle(self, batch: list[Any]) -> None:
        if len(batch) == len(self.order):
            batch[:] = [batch[index] for index in self.order]
        else:
            super().shuffle(batch)


async def _order_of(
    scheduler: _Fixed, woken: tuple[int, ...], order: tuple[int, ...]
) -> str:
    """Return the order in which three tasks run that were woken in the same pass."""
    events, ran = [trio.Event() for _ in woken], list[str]()

    async def runner(index: int) -> None:
        await events[index].wait()
        ran.append(str(index))

    scheduler.order = order
    async with trio.open_nursery() as nursery:
        for index in sorted(woken):
            nursery.start_soon(runner, index)
        await wait_all_tasks_blocked()
        for index in woken:
            events[index].set()
    return "".join(ran)


async def _try_order(scheduler: _Fixed) -> None:
    orders = [*permutations(range(3))]
    found = {await _order_of(scheduler, orders[0], order) for order in orders}
    expect("the scheduler chooses the order of tasks", holds=len(found) == len(orders))
    found = {await _order_of(scheduler, order, orders[0]) for order in orders}
    expect("nothing else affects the order of tasks", holds=len(found) == 1)


async def _try_waiting(scheduler: SimScheduler) -> None:
    waiter, rounds = SimWaiter(), list[int]()

    async def waiting() -> None:
        while True:
            await waiter.wait()
            rounds.append(1)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(waiting)
        await wait_all_tasks_blocked()
        (task,) = nursery.child_tasks
        expect("a waiting task is known", holds=waiter.task is task)
        scheduler.pause(task)
        try:
            waiter.wake()
            await wait_all_tasks_blocked()
            expect("a paused task does not run", holds=not rounds)
        finally:
            scheduler.resume(task)
        await wait_all_tasks_blocked()
        expect("a resumed task runs", holds=rounds == [1])
        nursery.cancel_scope.cancel()


async def _try_time() -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(virtual_sleep, 2)
        nursery.start_soon(virtual_sleep, 4)
        await wait_all_tasks_blocked()
        expect("time stands still for a waiting test", holds=trio.current_time() == 0)
        await virtual_sleep(1)
        expect("time stops at the next sleeper", holds=trio.current_time() == 1)
        nursery.cancel_scope.deadline = 3
    expect("time stops at the next deadline", holds=trio.current_time() == 3)
