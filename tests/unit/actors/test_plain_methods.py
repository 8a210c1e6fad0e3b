"""Methods that `GenServer` calls may be written without `async`."""

from __future__ import annotations

import pytest

from clusterkit import GenServer, call
from clusterkit.actors.callables import result_of
from tests.unit.nodes import alone, statistics_of, virtual
from tests.waiting import until


class Plain(GenServer):
    def __init__(self, log):
        self.log = log

    def init(self):
        self.log.append("init")

    def terminate(self, reason):
        self.log.append(f"terminate {reason}")

    def handle_info(self, message):
        self.log.append(message)

    def handle_call(self, event, args, kwargs):
        return [event, *args]

    def handle_cast(self, event, args, kwargs):
        self.log.append([event, *args])

    @call
    async def wait(self):
        self.send_after(0, "timer")


@virtual
async def test_the_methods_of_an_actor_may_be_plain():
    log = []
    async with alone() as node:
        await node.start("x", Plain, log)
        assert await node.call("x", "ask", 1) == ["ask", 1]
        await node.cast("x", "tell", 2)
        await node.call("x", "wait")
        await until(lambda: "timer" in log)
        assert statistics_of(node, "x").restarts == 0
        await node.stop("x")
    assert log == ["init", ["tell", 2], "timer", "terminate shutdown"]


async def test_a_function_that_yields_has_not_run():
    async def hook():
        yield

    with pytest.raises(TypeError, match="hook must not yield"):
        await result_of(hook())
