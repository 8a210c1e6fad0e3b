"""Steps, timeouts and bugs from which tests put sagas together."""

import asyncio  # noqa: TID251
from contextlib import suppress

import trio

from clusterkit import Rejected
from tests.durable.tasks.sagas import Saga


def noted(saga, note):
    stored = {name: vars(step.notes) for name, step in saga.steps().items()}
    return {name: notes[note] for name, notes in stored.items() if note in notes}


async def act(saga, name, seconds=0) -> str:
    await saga.sleep(seconds)
    return await saga.effect(name)


async def refuse(saga, seconds) -> None:
    await saga.sleep(seconds)
    raise Rejected


async def take(saga, run, verb, name, seconds):
    """Run a verb that takes some time."""
    if verb == "sleep":
        await run.sleep(name, seconds)
    elif verb == "until":
        await run.until(name, lambda: False, timeout=seconds)
    else:
        await getattr(run, verb)(name, act, saga, name, seconds)
    return name


async def by_nursery(branches):
    async def compete(branch):
        winners.append(await branch())
        nursery.cancel_scope.cancel()

    winners = []
    async with trio.open_nursery() as nursery:
        for branch in branches:
            nursery.start_soon(compete, branch)
    return winners


async def by_wait_for(function, seconds):
    with suppress(TimeoutError):
        return await asyncio.wait_for(function(), seconds)


async def by_timeout(function, seconds):
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            return await function()


async def by_shield(function, seconds):
    return await by_wait_for(lambda: asyncio.shield(function()), seconds)


async def by_scope(function, seconds):
    with trio.move_on_after(seconds):
        return await function()


def loop_of(form):
    return "trio" if form in (by_nursery, by_scope) else "asyncio"


def buggy(where, loop="asyncio", **options):
    """Return a saga that raises in its `task` or `hook`, while it `has_bug`."""

    def check(part):
        if saga.has_bug and part == where:
            saga.failures.append(saga.sim.wall())
            raise NameError("typo")

    async def script(order, run):
        await run.step("charge", saga.effect, "charge")
        check("task")
        return await run.step("ship", saga.effect, "ship")

    class Ends(list):
        def append(self, run):
            check("hook")
            super().append(run)

    saga = Saga(script, loop, **{"is_saga": True, "attempts": 1} | options)
    saga.has_bug, saga.failures, saga.ends = True, [], Ends()
    return saga
