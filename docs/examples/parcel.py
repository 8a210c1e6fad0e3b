"""A saga that holds money, and then ships and captures it as one point of no return."""

from typing import Protocol

from clusterkit import TaskRun, Undo, aio, call, saga


class Shop(Protocol):
    """A bank and a carrier. They act once for each key."""

    async def hold(self, order: str, cents: int, *, key: str) -> None: ...
    async def ship(self, order: str, *, key: str) -> None: ...
    async def capture(self, order: str, *, key: str) -> None: ...

    async def void(self, key: str) -> None:
        """Release what this key has held, if anything, and refuse it from now on."""


class Parcel(aio.DurableEntity[str], kind="parcel"):
    def __init__(self, shop: Shop) -> None:
        self.shop = shop

    @call
    def status(self) -> str:
        return self.state

    @call
    async def cancel(self) -> None:
        await self.order.cancel()

    @saga(public=True, undo=True)
    async def order(self, run: TaskRun, cents: int) -> None:
        await run.step("hold", self.hold, cents, undo=self.void)
        me = self.node.entity(Parcel, self.key)
        await run.child("fulfil", me, Parcel.fulfil, final=True)

    @saga(public=True, undo=True)
    async def fulfil(self, run: TaskRun) -> None:
        await run.step("ship", self.ship, final=True)
        await run.step("capture", self.capture)

    @order.ended
    def ended(self, run: TaskRun) -> None:
        states = {"done": "paid", "unknown": "check the parcel", None: "undone"}
        self.state = states[run.final_outcome]

    async def hold(self, cents: int) -> None:
        await self.shop.hold(self.key, cents, key=self.message_id)

    async def void(self, held: Undo[None], cents: int) -> None:
        await self.shop.void(held.message_id)

    async def ship(self) -> None:
        await self.shop.ship(self.key, key=self.message_id)

    async def capture(self) -> None:
        await self.shop.capture(self.key, key=self.message_id)
