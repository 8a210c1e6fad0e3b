"""Traces pass through handlers on asyncio, and the tasks that these await."""

import asyncio  # noqa: TID251

from clusterkit import aio, call
from clusterkit.testing import simulated
from tests.sim.rings import form


@simulated(seeds=[0])
async def test_one_trace_covers_handlers_on_asyncio(sim, traces):
    class Relay(aio.GenServer):
        @call
        async def relay(self):
            await asyncio.sleep(1)
            with traces.span("own"):
                await asyncio.gather(self.node.call("relay@a", "answer"))

        @call
        def answer(self):
            with traces.span("plain"):
                pass

    a, b = await form(sim, "ab", **traces.options)
    for node in (a, b):
        await node.start("relay", Relay)
    with traces.span("view"):
        await a.call("relay@b", "relay")
    assert traces.parents() >= {
        ("call relay", "view"),
        ("Relay.relay", "call relay"),
        ("own", "Relay.relay"),
        ("call answer", "own"),
        ("Relay.answer", "call answer"),
        ("plain", "Relay.answer"),
    }
