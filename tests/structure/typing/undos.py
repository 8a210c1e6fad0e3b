"""What the type checker knows of `undo=` and `final=`; never run."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal, assert_type

from clusterkit import DurableEntity, Limit, TaskRun, Undo, aio, saga


@dataclass
class Receipt:
    cents: int


async def charge(cents: int, currency: str = "EUR") -> Receipt:
    return Receipt(cents * len(currency))


async def refund(step: Undo[Receipt], cents: int, currency: str = "EUR") -> bool:
    assert_type(step.result, Receipt | None)
    assert_type((step.message_id, step.is_done), tuple[str, bool])
    step.is_done = True  # type: ignore[misc]
    return bool(cents and currency)


async def of_text(step: Undo[str], cents: int) -> None: ...
async def by_text(step: Undo[Receipt], cents: str) -> None: ...
async def of_anything(step: Undo[object], cents: int) -> None: ...
async def without_arguments(step: Undo[Receipt]) -> None: ...
async def without_step(cents: int) -> None: ...
def blocking(step: Undo[Receipt], cents: int) -> None: ...


class Shop(DurableEntity[None], kind="shop"):
    async def hold(self) -> None: ...
    async def free(self, step: Undo[None]) -> None: ...

    @saga(public=True, undo=True)
    async def sell(self, run: TaskRun, cents: int) -> Receipt:
        assert_type(await run.step("a", self.hold, undo=self.free), None)
        assert_type(await run.step("b", charge, 1, "USD", undo=refund), Receipt)
        assert_type(await run.step("c", charge, 1, undo=of_anything), object)
        assert_type(await run.step("d", charge, cents, final=True), Receipt)
        return await run.step("e", charge, 1, undo=refund, limit=Limit("a"), timeout=1)

    @saga(public=True, undo=True, queue=True)
    async def order(self, run: TaskRun, cents: int, currency: str = "") -> Receipt:
        return await run.step("a", charge, cents, currency, undo=refund)

    @saga(undo=True, queue=True)
    async def mistakes(self, run: TaskRun) -> None:
        await run.step("a", charge, 1, undo=of_text)  # type: ignore[misc]
        await run.step("b", charge, 1, undo=by_text)  # type: ignore[arg-type]
        await run.step("c", charge, 1, undo=without_arguments)  # type: ignore[arg-type]
        await run.step("d", charge, 1, undo=without_step)  # type: ignore[arg-type]
        await run.step("e", charge, 1, undo=blocking)  # type: ignore[arg-type]
        await run.step("f", charge, 1, final="yes")  # type: ignore[arg-type]
        await run.update("g", self.hold, undo=self.free)  # type: ignore[call-overload]

    @saga(undo=True)
    async def resell(self, run: TaskRun) -> None:
        trip = self.node.entity(Trip, 1)
        assert_type(await run.child("a", trip, Trip.book, 1, undo=of_text), str)


class Trip(aio.DurableEntity[None], kind="trip"):
    async def take_back(self, sale: Undo[Receipt], cents: int) -> None: ...

    @saga(public=True, undo=True, grace=1)
    async def book(self, run: TaskRun, cents: int) -> str:
        shop = self.node.entity(Shop, 1)
        assert_type(await run.step("a", charge, 1, undo=self.take_back), Receipt)
        sale = await run.child("b", shop, Shop.sell, cents, undo=self.take_back)
        assert_type(sale, Receipt)
        assert_type(await run.child("d", shop, Shop.order, 1, undo=refund), Receipt)
        assert_type(await run.child("c", shop, Shop.sell, cents=1), Receipt)
        assert_type(await run.child("e", shop, Shop.sell, 1, final=True), Receipt)
        assert_type(
            await run.child("f", shop, Shop.sell, cents=1, final=False), Receipt
        )
        assert_type(run.done_steps, frozenset[str])
        return ""

    @book.ended
    def booked(self, run: TaskRun) -> None:
        assert_type(run.final_outcome, Literal["done", "unknown"] | None)

    @saga(undo=True)
    async def mistakes(self, run: TaskRun) -> None:
        shop, sell = self.node.entity(Shop, 1), Shop.sell
        await run.step("a", charge, 1, undo=of_text)  # type: ignore[misc]
        await run.child("b", shop, sell, 1, undo=of_text)  # type: ignore[call-arg]
        await run.child("c", shop, sell, 1, undo=by_text)  # type: ignore[call-arg]
        await run.child("d", shop, sell, 1, undo=blocking)  # type: ignore[call-arg]
        await run.child("e", shop, sell, 1, final="yes")  # type: ignore[call-arg]
        await run.child("g", shop, Trip.book, 1, final=True)  # type: ignore[misc]
        await run.child("f", shop, Trip.book, 1, undo=of_text)  # type: ignore[misc]


saga(undo="yes")  # type: ignore[call-overload]
