"""Middleware around the calls of an asyncio program."""

from __future__ import annotations

import asyncio

import pytest

from clusterkit import GenServer, aio
from clusterkit.runtime.middleware.outcome import outcome_of
from tests.entities.carts import Cart
from tests.unit.runtime.intruders import hooked


@pytest.mark.parametrize("sender", ["node", "client"])
@pytest.mark.parametrize("target", ["one", "cart/k"])
def test_calls_from_asyncio_keep_their_order_and_show_a_cancellation(sender, target):
    outcomes, one = [], GenServer()
    one.on_call("add")(Cart().add)

    def watch(self, message):
        try:
            yield
        except BaseException as error:
            outcomes.append(outcome_of(message, error))

    async def main():
        options = {"cookie": "middleware", "middleware": [hooked(outgoing=watch)]}
        hosted = {"actors": {"one": one}, "entities": {"cart": Cart}}
        async with (
            aio.create_cluster("a", port=0, **hosted, **options) as node,
            aio.create_client("app", nodes=[node.address], **options) as client,
        ):
            send = (node if sender == "node" else client).call
            await send(target, "add", 0)
            for first in range(1, 31, 3):
                await asyncio.gather(
                    *(send(target, "add", first + n) for n in range(3))
                )
            assert await send(target, "add", 31) == [*range(32)]
            waiting = asyncio.create_task(send("cart/k", "never"))
            await asyncio.gather(send("cart/k", "get"))
            waiting.cancel()
            await asyncio.wait([waiting])
            await send("cart/k", "get")

    asyncio.run(main())
    assert outcomes == ["cancelled"]
