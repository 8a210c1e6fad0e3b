"""The `time_limit` of handlers."""

from __future__ import annotations

from datetime import timedelta
from math import nan

import pytest
import trio

from clusterkit import GenServer, call, cast
from clusterkit.errors import ConfigError, RemoteFault
from tests.unit.nodes import alone, pair, statistics_of, virtual


class Limited(GenServer):
    @call(time_limit=2)
    async def serial(self, seconds: float):
        await trio.sleep(seconds)
        return "done"

    @call(concurrent=True, time_limit=timedelta(seconds=2))
    async def beside(self, seconds: float):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep, seconds)
        return "done"

    @cast(time_limit=2)
    async def note(self):
        await trio.sleep_forever()

    @call(cancellable=True, time_limit=2)
    async def search(self):
        await trio.sleep_forever()


@pytest.mark.parametrize("checks", [False, True])
@pytest.mark.parametrize("event", ["serial", "beside"])
@virtual
async def test_a_call_past_its_limit_fails_and_the_actor_restarts(event, checks):
    config = {"check_arguments": checks}
    async with pair(actors={"x": Limited}, config=config) as (a, b):
        for _ in range(2):  # each message has the whole time
            assert await a.call("x@b", event, 1.5) == "done"
        text = f"'{event}' took longer than its time_limit of 2 s; it waited at .*limits.py"
        with pytest.raises(RemoteFault, match=text) as caught:
            await a.call("x@b", event, 3)
        assert caught.value.type == "TimeoutError"
        assert await a.call("x@b", event, 0) == "done"
        assert statistics_of(b, "x").restarts == 1


@virtual
async def test_a_cast_past_its_limit_frees_the_actor():
    async with alone(actors={"x": Limited}) as node:
        await node.cast("x", "note")
        await trio.sleep(2.1)
        assert await node.call("x", "serial", 0) == "done"
        assert statistics_of(node, "x").restarts == 1


@virtual
async def test_another_cancellation_is_no_crash():
    async with alone(actors={"x": Limited}) as node:
        with trio.move_on_after(1):
            await node.call("x", "search")
        await trio.sleep(2)
        assert statistics_of(node, "x").restarts == 0


@pytest.mark.parametrize("limit", [0, -1, nan, "30", True, timedelta(0)])
def test_a_limit_that_is_no_time_is_refused(limit):
    async def handler(self): ...

    for mark in (call, cast):
        with pytest.raises(ConfigError, match="time_limit must be"):
            mark(time_limit=limit)(handler)


def test_a_plain_handler_cannot_have_a_limit():
    def handler(self): ...

    with pytest.raises(ConfigError, match="write async def"):
        call(time_limit=1)(handler)
