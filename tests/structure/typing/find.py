"""A page has the type of the state, without None, on all fronts."""

from dataclasses import dataclass
from typing import assert_type

from clusterkit import (
    ClusterClient,
    ClusterNode,
    DurableEntity,
    Entity,
    Found,
    Page,
    aio,
    blocking,
)


@dataclass
class Wallet:
    cents: int = 0


class Account(DurableEntity[Wallet], kind="account", index=["cents"]): ...


class Loan(aio.DurableEntity[Wallet | None], kind="loan", index=["cents"]): ...


class Cart(Entity, kind="cart"): ...


async def on_trio(node: ClusterNode, client: ClusterClient) -> None:
    page = await node.find(Account, {"cents": 5})
    assert_type(page, Page[Found[Wallet]])
    assert_type(page.items[0].state.cents, int)
    assert_type(await client.find(Loan, order="-cents"), Page[Found[Wallet]])
    assert_type(await client.keys(Cart, after=page.next), Page[str])
    where = {"cents": 5}
    await node.find(Account, where)
    await node.find(Cart, where)  # type: ignore[arg-type]
    async for found in client.find_all(Loan, order="cents", at_least=5, below=9):
        assert_type(found, Found[Wallet])
    node.find_all(Cart, where)  # type: ignore[arg-type]
    await node.keys(Wallet)  # type: ignore[arg-type]


async def on_asyncio(node: aio.AioNode, client: aio.AioClient) -> None:
    assert_type(await node.find(Account, {"cents": 5}), Page[Found[Wallet]])
    assert_type(await client.find(Loan, {"cents": 5}), Page[Found[Wallet]])
    assert_type(await client.keys("cart"), Page[str])
    assert_type(await node.find(Loan, order="cents", below=5), Page[Found[Wallet]])
    assert_type(await anext(node.find_all(Account, order="cents")), Found[Wallet])


def in_threads(node: blocking.BlockingNode, client: blocking.BlockingClient) -> None:
    assert_type(node.find(Account, {"cents": 5}), Page[Found[Wallet]])
    assert_type(client.find(Loan, {"cents": 5}), Page[Found[Wallet]])
    assert_type(client.keys(Loan), Page[str])
    assert_type(node.find(Loan, order="cents", at_least=5), Page[Found[Wallet]])
    assert_type(next(client.find_all(Loan, order="cents")), Found[Wallet])
