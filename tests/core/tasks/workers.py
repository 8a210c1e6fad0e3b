"""An actor that runs the functions of a test as a handler, a task or a hook."""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress

import trio

from clusterkit import GenServer, call, task
from tests.unit.nodes import alone


class Worker(GenServer):
    """Runs the functions of a test: in a handler, as its task, or as its hook."""

    def __init__(self, log):
        self.log = log
        self.hook = None

    @call
    async def do(self, function):
        return await function(self)

    @call(concurrent=True)
    async def beside(self, function):
        return await function(self)

    @call
    def ping(self):
        return "pong"

    @call
    async def begin(self, function, key=""):
        await self.work[key].start(function)

    @task
    async def work(self, run, function):
        return await function(self, run)

    @work.ended
    async def ended(self, run):
        self.log.append(f"{run.key} {run.outcome}".strip())
        self.last = run
        if self.hook is not None:
            await self.hook(self, run)

    def terminate(self, reason):
        self.log.append(f"terminate {reason}")


@asynccontextmanager
async def worker(cls=Worker, **options):
    log = []
    async with alone(**options) as node:
        yield node, await node.start("w", cls, log), log


def instance(node):
    return node._runtime.local("w").server


def logged(caplog, event):
    return [r.fields for r in caplog.records if getattr(r, "event", "") == event]


async def second(self, run):
    await trio.sleep(1)
    return "result"


async def forever(self, run):
    try:
        await trio.sleep_forever()
    finally:
        self.log.append("finally")


async def stubborn(self, run):
    with trio.CancelScope(shield=True):
        for _ in range(8):
            with suppress(trio.Cancelled):
                await trio.sleep(1)
    async with run.turn():
        self.log.append("late turn")


async def cancel(self):
    await self.work.cancel()
    return [*self.log], self.work.running
