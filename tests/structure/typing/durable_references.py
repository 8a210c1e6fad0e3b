"""Keys and posts are checked like calls."""

from dataclasses import dataclass
from typing import assert_type

from clusterkit import (
    ClusterNode,
    DurableEntity,
    Entity,
    IdempotentRef,
    blocking,
    call,
    cast,
)


@dataclass
class Wallet:
    cents: int = 0


class Account(DurableEntity[Wallet], kind="account"):
    @call
    async def deposit(self, cents: int) -> int:
        await self.ref.post(Account.note, "thanks")
        return cents

    @cast
    def note(self, text: str) -> None: ...


class Cart(Entity, kind="cart"):
    @call
    def add(self, item: str) -> None: ...


async def on_trio(node: ClusterNode) -> None:
    ann = node.entity(Account, "ann")
    assert_type(ann.idempotent("x").within(1), IdempotentRef[Account])
    assert_type(await ann.idempotent("x").call(Account.deposit, 5), int)
    assert_type(await ann.post(Account.deposit, cents=5), None)
    await ann.idempotent("x").post(Account.note, "a")
    await ann.idempotent("x").call(Account.deposit, "5")  # type: ignore[arg-type]
    await ann.post(Account.deposit, "5")  # type: ignore[arg-type]
    await ann.post(Account.note, 5)  # type: ignore[arg-type]
    await ann.post(Cart.add, "tea")  # type: ignore[arg-type]
    ann.idempotent(5.5)  # type: ignore[arg-type]


def in_threads() -> None:
    ann = blocking.process_client("web", nodes=["a@localhost:1"]).entity(Account, "ann")
    assert_type(ann.idempotent("x").call(Account.deposit, 5), int)
    ann.post(Account.note, "a")
    ann.post(Account.deposit, "5")  # type: ignore[arg-type]
