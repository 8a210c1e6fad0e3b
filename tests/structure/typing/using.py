"""A post in an application's transaction is checked like `ref.post`."""

from typing import assert_type
from uuid import uuid4

from clusterkit import DurableEntity, Entity, aio, blocking, call, cast


class Account(DurableEntity[int], kind="account"):
    @call
    async def deposit(self, cents: int) -> int:
        return cents

    @cast
    def note(self, text: str) -> None: ...


class Savings(Account, kind="savings"): ...


class Order(aio.DurableEntity[int], kind="order"):
    @call
    def place(self) -> None: ...


class Cart(Entity, kind="cart"): ...


async def on_asyncio(db: object) -> None:
    ann = aio.using(db, schema="app").entity(Savings, 7)
    assert_type(await ann.post(Account.deposit, 5), None)
    await ann.post(Account.note, text="thanks")
    await ann.post(Account.deposit, "5")  # type: ignore[arg-type]
    await ann.post(Account.deposit)  # type: ignore[call-arg]
    await ann.post(Order.place)  # type: ignore[arg-type]
    aio.using(db).entity(Cart, "ann")  # type: ignore[type-var]


def on_threads(db: object) -> None:
    order = blocking.using(db).entity(Order, uuid4())
    order.post(Order.place)
    order.post(Order.place, 1)  # type: ignore[call-arg]
    order.post(Account.deposit, 5)  # type: ignore[arg-type]
