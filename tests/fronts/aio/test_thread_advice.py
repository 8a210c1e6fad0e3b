"""A thread that uses an actor gets the advice that works for that actor's event loop."""

import asyncio

import pytest
import trio

from clusterkit import GenServer, aio, call
from clusterkit.errors import ClusterError

from .running import HERE, on_asyncio


class OnAsyncio(aio.GenServer):
    @call
    async def advice(self):
        with pytest.raises(ClusterError) as caught:
            await asyncio.to_thread(self.send_after, 0, "tick")
        return str(caught.value)


class OnTrio(GenServer):
    @call
    async def advice(self):
        with pytest.raises(ClusterError) as caught:
            await trio.to_thread.run_sync(self.send_after, 0, "tick")
        return str(caught.value)


@on_asyncio
async def test_each_kind_of_actor_gets_its_own_advice():
    actors = {"asyncio": OnAsyncio, "trio": OnTrio}
    async with aio.create_cluster("a", **HERE, actors=actors) as node:
        advice = await node.call("asyncio", "advice")
        assert "call_soon_threadsafe" in advice
        assert "trio" not in advice
        assert "trio.from_thread" in await node.call("trio", "advice")
