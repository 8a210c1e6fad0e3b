"""What the sagas of several worlds share: a ledger for their posts and keyed calls, and blocks."""

from __future__ import annotations

import asyncio  # noqa: TID251
from contextlib import suppress
from functools import partial

import trio

import clusterkit
from clusterkit import call
from clusterkit.errors import Rejected
from tests.fronts.kinds import either

IDLE = 2.0


class Ledger(clusterkit.DurableEntity[list[str]], kind="saga_ledger"):
    @call
    def enter(self, line):
        self.state.append(line)

    @call
    def lines(self):
        return self.state


async def together(branches, *, gathers):
    """Run the branches at the same time, as a program on this loop would."""
    errors = []

    async def collect(branch):
        try:
            await branch()
        except Rejected as error:
            errors.append(error)

    if gathers:
        branches = [partial(collect, branch) for branch in branches]
    if not either.on_asyncio():
        async with trio.open_nursery() as nursery:
            for branch in branches:
                nursery.start_soon(branch)
    elif gathers:
        await asyncio.gather(*(branch() for branch in branches))
    else:
        async with asyncio.TaskGroup() as group:
            for branch in branches:
                group.create_task(branch())
    if errors:
        raise errors[0]


async def ends_within(seconds, function):
    with suppress(TimeoutError, trio.TooSlowError):
        if either.on_asyncio():
            await asyncio.wait_for(function(), seconds)
        else:
            with trio.fail_after(seconds):
                await function()
        return True
    return False
