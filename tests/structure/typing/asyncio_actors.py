"""What the type checker knows of actors on asyncio; never run.

Each expected error is marked; `warn_unused_ignores` makes a missing one fail.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, assert_type

from clusterkit import ActorRef, GenServer, NodeInfo, Reminder, aio, call, stream

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


class OnTrio(GenServer):
    pass


class Counter(aio.GenServer):
    @call
    async def add(self, n: int) -> int:
        assert_type(self.node, aio.AioNode)
        assert_type(await self.node.owner("key"), NodeInfo)
        return n

    @stream
    async def count(self) -> AsyncIterator[int]:
        yield 1


class Cart(aio.Entity):
    @call
    async def total(self) -> int:
        assert_type(self.node, aio.AioNode)
        assert_type(self.key, str)
        assert_type(await self.list_reminders(), tuple[Reminder, ...])
        await self.save()
        return 0


class Shop(aio.Supervisor):
    async def init(self) -> None:
        assert_type(self.node, aio.AioNode)
        assert_type(await self.start_child("counter", Counter), ActorRef[Counter])
        assert_type(await self.start_child("other", OnTrio), ActorRef[OnTrio])


async def main() -> None:
    async with aio.create_cluster("a", entities={"cart": Cart}) as node:
        counter = await node.start("counter", Counter)
        assert_type(await counter.call(Counter.add, 1), int)
        assert_type(await node.ref(Cart, "cart", key="k").call(Cart.total), int)
        await counter.call(Counter.add, "1")  # type: ignore[arg-type]
        await counter.call(Cart.total)  # type: ignore[arg-type]
