"""Entities from asyncio and from threads, through nodes and clients."""

import asyncio

import pytest

from clusterkit import Entity, GenServer, aio, blocking, call, cast, stream
from clusterkit.bridge import requests
from clusterkit.errors import ConfigError, NodeDown, RemoteFault
from clusterkit.runtime.send.entity_router import Router
from tests.fronts.aio.running import (
    COOKIE,
    HERE,
    in_thread,
    in_thread_and_loop,
    on_asyncio,
    until,
)

pytestmark = in_thread_and_loop

KEY = "ålice b@example.com/1"


class Cart(Entity):
    def __init__(self):
        self.items = []

    @call
    async def add(self, item):
        self.items.append(item)
        return self.items

    @call
    async def fail(self):
        raise ValueError("no")

    @cast
    async def clear(self):
        self.items.clear()

    @stream
    async def read(self, out):
        await out.send(self.items)

    @stream
    async def each(self):
        for item in self.items:
            yield item


HOST = {**HERE, "entities": {"cart": Cart}}


@pytest.fixture
def tasks(monkeypatch):
    """The calls that have needed a trio task."""
    begun, work = [], requests.Call._work

    async def noting(request):
        begun.append(request)
        await work(request)

    monkeypatch.setattr(requests.Call, "_work", noting)
    return begun


@on_asyncio
async def test_asyncio_calls_entities_without_a_task(tasks):
    async with (
        aio.create_cluster("a", **HOST) as host,
        aio.create_cluster("web", seeds=[host.address], **HERE) as web,
        aio.create_client("c", nodes=[host.address], cookie=COOKIE) as client,
    ):
        for front in (host, web, client):
            cart = front.ref(Cart, "cart", key=KEY)
            await cart.cast(Cart.clear)
            (await cart.call(Cart.add, 1)).clear()
            tasks.clear()
            assert await front.proxy(Cart, "cart", key=KEY).add(2) == [1, 2]
            assert await front.call(f"cart/{KEY}", "add", 3) == [1, 2, 3]
            async with cart.stream(Cart.read) as items:
                assert [item async for item in items] == [[1, 2, 3]]
            async with cart.stream(Cart.each) as items:
                assert [item async for item in items] == [1, 2, 3]
            with pytest.raises(RemoteFault):
                await cart.call(Cart.fail)
            assert tasks == []
            assert (await front.owner(KEY, kind="cart")).id == "a"


@in_thread
def test_threads_call_entities_without_a_task(tasks):
    with (
        blocking.create_cluster("a", **HOST) as host,
        blocking.create_client("c", nodes=[host.address], cookie=COOKIE) as client,
    ):
        for front in (host, client):
            cart = front.ref(Cart, "cart", key=KEY).within(30)
            front.cast(f"cart/{KEY}", "clear")
            cart.call(Cart.add, 1).clear()
            tasks.clear()
            assert front.call(f"cart/{KEY}", "add", 2) == [1, 2]
            assert tasks == []
            with cart.stream(Cart.read) as items:
                assert list(items) == [[1, 2]]
            with cart.stream(Cart.each) as items:
                assert list(items) == [1, 2]
            assert cart.call(Cart.add, cart.to_send())[-1] == cart.to_send()
            assert repr(cart) == f"<BlockingRef cart/{KEY}>"
            assert front.owner(KEY, kind="cart").id == "a"
            with pytest.raises(NodeDown, match="there are hosts for cart"):
                front.call("card/x", "add", 1, timeout=0.02)
            with pytest.raises(ConfigError, match="has no keys"):
                front.ref(GenServer, "cart", key=KEY)
            with pytest.raises(ConfigError, match="key="):
                front.ref(Cart, "cart")


@pytest.mark.parametrize("wrong", [None, "unknown", "web"])
@on_asyncio
async def test_a_repeated_call_gets_a_copy_and_can_be_withdrawn(wrong, tasks):
    async with (
        aio.create_cluster("a", **HOST) as host,
        aio.create_cluster("web", **HERE) as web,
    ):
        await host.meet(web.address)
        cart = host.ref(Cart, "cart", key=KEY).within(30)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Router, "owner", lambda *_: wrong)
            calls = [asyncio.create_task(cart.call(Cart.add, n)) for n in range(6)]
            await until(lambda: len(tasks) == 6)
            calls.pop().cancel()
            await until(lambda: any(request.is_over for request in tasks))
        assert sorted(map(len, await asyncio.gather(*calls))) == [1, 2, 3, 4, 5]
        assert sorted(await cart.call(Cart.add, 9)) == [0, 1, 2, 3, 4, 9]
