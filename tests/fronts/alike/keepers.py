"""An actor that keeps and changes values, and a real node for it on each front."""

import threading
from collections import deque
from collections.abc import AsyncIterator

import pytest

from clusterkit import (
    Entity,
    GenServer,
    Rejected,
    Stream,
    call,
    cast,
    feed,
    later,
    stream,
)
from tests.fronts.alike.pairs import COOKIE, Agent
from tests.fronts.tour.fronts import ADAPTERS, FRONTS, MODULES

BY_NAME = {front.name: front for front in FRONTS if front.name != "uvloop"}
on_each_front = pytest.mark.parametrize("front", BY_NAME.values(), ids=BY_NAME)


class Full(Rejected):
    code = "full_of_rows"


class Keeper(GenServer):
    """Keeps what it gets, and changes each value after it has given it out."""

    def __init__(self):
        self.got, self.rows = [], [[1]]

    @call
    def take(self, rows) -> None:
        self.got.append(rows)

    @cast
    def drop(self, rows) -> None:
        self.got.append(rows)

    @call
    def give(self) -> list:
        return self.rows

    @call
    def give_early(self) -> list:
        self.caller.reply(self.rows)
        self._change()
        return later()

    @call
    def refuse(self) -> None:
        error = Full(self.rows)
        error.rows, error.lock = self.rows, threading.Lock()
        raise error

    @feed
    def changes(self) -> list:
        return self.rows

    @stream
    async def batches(self, first) -> AsyncIterator[list]:
        self.got.append(first)
        yield self.rows
        self._change()

    @stream
    async def upload(self, other: Stream) -> list:
        self.got += [rows async for rows in other]
        return self.rows

    @stream
    async def break_off(self, other: Stream) -> None:
        other.fail(Full(self.rows))
        self._change()

    @call
    def change(self) -> list:
        self._change()
        return self.got

    def _change(self):
        self.rows[0].append(2)
        self.rows = [[1]]


class KeptByKey(Keeper, Entity, kind="keeper"):
    pass


def run_on_node(front, caller, work, **options):
    """Await `work(node)` in the front's program, or in a handler."""
    cls, jobs = front.kind(Keeper), []

    async def main():
        block = MODULES[front.program].create_cluster(
            "a",
            port=0,
            cookie=COOKIE,
            actors={"keeper": cls},
            entities=[front.kind(KeptByKey)],
            **options,
        )
        async with ADAPTERS[front.program](block) as node:
            if caller == "program":
                return await work(node)
            jobs.append(lambda own: work(ADAPTERS[front.handler](own)))
            await node.start("agent", front.kind(Agent)(deque(jobs)))
            return await node.ref(Agent, "agent").call(Agent.work)

    front.run(main())
