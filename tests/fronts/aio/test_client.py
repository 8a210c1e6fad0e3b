"""Clients of a cluster, as asyncio tasks use them."""

import asyncio
import os

from clusterkit import aio
from clusterkit.events import ServiceUp

from .running import COOKIE, HERE, Store, in_thread_and_loop, on_asyncio

pytestmark = in_thread_and_loop


@on_asyncio
async def test_a_client_calls_actors_and_reads_events():
    async with (
        aio.create_cluster("a", **HERE, actors={"store": Store}) as a,
        aio.create_client("web-{pid}", nodes=[a.address], cookie=COOKIE) as client,
    ):
        assert client.name.startswith(f"web-{os.getpid()}.")
        store = client.ref(Store, "store")
        assert await store.call(Store.put, "x", 1) == 1
        assert await client.proxy(Store, "store").put("y", 1) == 2
        assert await client.call("store@a", "put", "z", 1) == 3
        await store.cast(Store.note, "w")
        async with store.stream(Store.double) as numbers:
            await numbers.send({"n": 4})
            assert await anext(numbers) == {"twice": 8}
        assert (await client.owner("key")).id == client.connected_to == "a"
        async with client.events(ServiceUp) as events:
            await a.services.advertise("db")
            assert (await anext(events)).name == "db"
        blocking = client.blocking
        assert len(await asyncio.to_thread(blocking.call, "store", "read")) == 4


@on_asyncio
async def test_a_handler_of_a_channel_runs_in_the_asyncio_loop():
    async with (
        aio.create_cluster("a", **HERE) as a,
        aio.create_client("web", nodes=[a.address], cookie=COOKIE) as client,
    ):
        got = asyncio.get_running_loop().create_future()

        async def handle(message):
            got.set_result(message.value)

        await a.channels.send("news", "hello", keep=True)
        await client.channels.join("news", handle, kept=True)
        assert await got == "hello"
