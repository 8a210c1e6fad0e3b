"""The checkout in the simulator, with the shop's real SQL and without a server.

Each seed is another run. `SIMULATED_SEEDS=0-99` before the command tries a hundred.
"""

import asyncio
from datetime import timedelta
from functools import partial
from uuid import UUID

import pytest
from sqlalchemy import select
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker

from clusterkit import Rejected, aio
from clusterkit.testing.aio import AioSimulation, simulated
from shop.checkout import Checkout, place
from shop.models import Base, Order, Product, User
from shop.wallet import Movement, Wallet

Sessions = async_sessionmaker[AsyncSession]
ANN, TEA, HOUR = 1, 1, timedelta(hours=1)


async def open_shop(
    sim: AioSimulation, *, stock: int, cents: int
) -> tuple[aio.AioNode, Sessions]:
    sessions = async_sessionmaker(sim.store("db").engine())
    entities = [Wallet, partial(Checkout, aio.ExactlyOnce(sessions))]
    node = await sim.start("shop", entities=entities, store="db")
    await create_tables(sessions, stock)
    await node.entity(Wallet, ANN).call(Wallet.book, Movement(cents, "deposit"))
    return node, sessions


async def create_tables(sessions: Sessions, stock: int) -> None:
    async with sessions.begin() as db:
        await (await db.connection()).run_sync(Base.metadata.create_all)
        db.add(User(id=ANN, name="ann", salt=b"", password_hash=b""))
        db.add(Product(id=TEA, name="tea", cents=300, stock=stock))


async def order_tea(sessions: Sessions, *numbers: int) -> None:
    async with sessions.begin() as db:
        for number in numbers:
            await place(db, Order(id=UUID(int=number), user_id=ANN, product_id=TEA))


async def statuses_and_stock(sessions: Sessions) -> tuple[list[str], int]:
    async with sessions() as db:
        statuses = await db.scalars(select(Order.status).order_by(Order.status))
        return list(statuses), (await db.get_one(Product, TEA)).stock


@simulated(seeds=range(3))
async def test_stock_and_money_add_up_after_kills(sim: AioSimulation) -> None:
    node, sessions = await open_shop(sim, stock=10, cents=1000)
    await order_tea(sessions, 1, 2, 3, 4, 5)
    for _ in range(3):
        await asyncio.sleep(sim.rng.uniform(0, 0.2))
        await sim.crash("shop")
        node = await sim.restart("shop")
    await sim.skip(HOUR)

    statuses, stock = await statuses_and_stock(sessions)
    assert (statuses, stock) == (3 * ["confirmed"] + 2 * ["declined"], 7)
    statement = await node.entity(Wallet, ANN).read(Wallet.statement)
    assert [entry.value.cents for entry in statement] == [1000, -300, -300, -300]


@simulated(seeds=[0])
async def test_last_item_is_sold_once(sim: AioSimulation) -> None:
    _, sessions = await open_shop(sim, stock=1, cents=1000)
    await order_tea(sessions, 1, 2)
    await sim.skip(HOUR)
    assert await statuses_and_stock(sessions) == (["confirmed", "sold out"], 0)


@simulated(seeds=[0])
async def test_only_a_cancellation_in_time_is_refunded(sim: AioSimulation) -> None:
    node, sessions = await open_shop(sim, stock=2, cents=1000)
    await order_tea(sessions, 1, 2)
    await sim.skip(timedelta(minutes=29))
    await node.entity(Checkout, UUID(int=1)).call(Checkout.cancel)
    await sim.skip(HOUR)
    with pytest.raises(Rejected, match="too late"):
        await node.entity(Checkout, UUID(int=2)).call(Checkout.cancel)

    statuses, stock = await statuses_and_stock(sessions)
    assert (statuses, stock) == (["cancelled", "confirmed"], 1)
    assert (await node.entity(Wallet, ANN).call(Wallet.balance)).cents == 700
