"""What mypy and pyright know of durable entities; never run.

Each expected error is marked, and both checkers fail if one is missing.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar, assert_type

from clusterkit import (
    ActorRef,
    ClusterNode,
    DurableEntity,
    Entity,
    GenServer,
    aio,
    blocking,
    call,
    create_cluster,
)

T = TypeVar("T")


@dataclass
class Wallet:
    cents: int = 0


class Account(aio.DurableEntity[Wallet], kind="account", version=2):
    def initial(self) -> Wallet:
        return Wallet(len(self.key))

    @staticmethod
    def migrate(old: Any, version: int) -> Any:
        return {"cents": old} if version == 0 else old

    @call
    def deposit(self, cents: int) -> int:
        assert_type(self.state, Wallet)
        assert_type(self.message_id, str)
        self.state.cents += cents
        self.state.euros = 1  # type: ignore[attr-defined]
        self.state.cents = "1"  # type: ignore[assignment]
        self.state = Wallet()
        self.state = None  # type: ignore[assignment]
        return cents

    @call
    async def transfer(self, to: str, cents: int) -> None:
        await self.committed()
        other = self.node.entity(Account, to)
        await other.post(Account.deposit, cents)
        await other.post(Account.deposit, cents=cents)
        await self.ref.post(Account.transfer, to, cents)
        await other.post(Account.deposit, to)  # type: ignore[arg-type]
        await other.post(Account.deposit)  # type: ignore[call-arg]
        await other.post(Maybe.read)  # type: ignore[arg-type]


class Maybe(DurableEntity[Wallet | None], kind="maybe"):
    @call
    def read(self) -> int:
        return self.state.cents  # type: ignore[union-attr]

    @call
    def close(self) -> int:
        if self.state is None:
            return 0
        cents = self.state.cents
        self.delete()
        return cents


class Log(DurableEntity[list[T]]):
    def append(self, item: T) -> None:
        self.state.append(item)


class Words(Log[str], kind="words"):
    @call
    def last(self) -> str:
        self.append(5)  # type: ignore[arg-type]
        return self.state[-1]


class WrongInitial(DurableEntity[Wallet]):
    def initial(self) -> int:  # type: ignore[override]
        return 0


class WrongVersion(DurableEntity[Wallet], version="2"):  # type: ignore[arg-type]
    pass


class Plain(Entity, kind="plain"):
    """The names of a durable entity are free in a plain one."""

    state = "open"

    @call
    def delete(self, reason: str) -> str:
        return self.state + reason


async def on_trio(node: ClusterNode) -> None:
    create_cluster("a", entities=[Account, Maybe, partial(Plain)])
    create_cluster("a", entities=[GenServer])  # type: ignore[list-item]
    ann = node.entity(Account, "ann")
    assert_type(ann, ActorRef[Account])
    assert_type(await ann.idempotent("id").call(Account.deposit, 5), int)
    assert_type(await ann.post(Account.deposit, 5), None)
    node.entity(GenServer, "ann")  # type: ignore[type-var]
    node.entity(Account, 5.5)  # type: ignore[arg-type]


async def on_asyncio() -> None:
    async with aio.create_cluster("a", entities=(Account, Words)) as node:
        assert_type(await node.entity(Words, "a").call(Words.last), str)
    async with aio.create_client("web", nodes=["a@localhost:1"]) as client:
        assert_type(client.entity(Account, "ann"), ActorRef[Account])


def in_threads() -> None:
    with blocking.create_cluster("a", entities=[Account, Words]) as node:
        ann = node.entity(Account, "ann")
        assert_type(ann.idempotent("id").call(Account.deposit, 5), int)
        ann.post(Account.deposit, 5)
        ann.post(Account.deposit, "5")  # type: ignore[arg-type]
