"""What the type checker knows of entities, on each front; never run.

Each expected error is marked; `warn_unused_ignores` makes a missing one fail.
"""

from __future__ import annotations

from datetime import timedelta
from typing import assert_type

from clusterkit import (
    ActorRef,
    ClusterNode,
    Entity,
    GenServer,
    NodeInfo,
    Reminder,
    aio,
    blocking,
    call,
)


class Cart(Entity):
    @call
    async def add(self, item: str) -> int:
        await self.remind("expire", after=timedelta(days=1), every=60)
        self.send_after(timedelta(seconds=15), "expire")
        self.cancel_timer("expire")
        await self.remind("expire", at=60)  # type: ignore[arg-type]
        assert_type(await self.list_reminders(), tuple[Reminder, ...])
        return len(item)


async def on_trio(node: ClusterNode) -> str:
    cart = node.ref(Cart, "cart", key="alice")
    assert_type(cart, ActorRef[Cart])
    assert_type(await node.proxy(Cart, "cart", key="alice").add("tea"), int)
    node.ref(GenServer, "cart", key="alice")  # type: ignore[type-var]
    node.proxy(GenServer, "cart", key="alice")  # type: ignore[type-var]
    node.ref(Cart, "cart", key=42.5)  # type: ignore[call-overload]
    node.ref(Cart, "cart", key="alice", at="a")  # type: ignore[call-overload]
    await cart.call(Cart.add, 5)  # type: ignore[arg-type]
    return await cart.call(Cart.add, "tea")  # type: ignore[arg-type]


async def on_asyncio() -> str:
    async with aio.create_cluster("a", entities={"cart": Cart}) as node:
        assert_type(await node.proxy(Cart, "cart", key="alice").add("tea"), int)
        assert_type(await node.owner("alice", kind="cart"), NodeInfo)
        node.ref(GenServer, "cart", key="alice")  # type: ignore[type-var]
        node.proxy(GenServer, "cart", key="alice")  # type: ignore[type-var]
    async with aio.create_client("web", nodes=["a@localhost:1"]) as client:
        cart = client.ref(Cart, "cart", key="alice")
    await cart.call(Cart.add, 5)  # type: ignore[arg-type]
    return await cart.call(Cart.add, "tea")  # type: ignore[arg-type]


def in_threads() -> str:
    with blocking.create_cluster("a", entities={"cart": Cart}) as node:
        assert_type(node.ref(Cart, "cart", key="alice").call(Cart.add, "tea"), int)
        assert_type(node.owner("alice", kind="cart"), NodeInfo)
        node.ref(GenServer, "cart", key="alice")  # type: ignore[type-var]
    client = blocking.process_client("web-{pid}", nodes=["a@localhost:1"])
    cart = client.ref(Cart, "cart", key="alice")
    cart.call(Cart.add, 5)  # type: ignore[arg-type]
    return cart.call(Cart.add, "tea")  # type: ignore[return-value]
