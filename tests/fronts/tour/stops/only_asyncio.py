"""What only `clusterkit.aio` has."""

import asyncio  # noqa: TID251

from sqlalchemy import NullPool, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

from clusterkit import aio
from tests.fronts.tour.fronts import until
from tests.fronts.tour.stops.durable import Account, with_accounts
from tests.fronts.tour.visit import Needs


def _sessions(file):
    engine = create_async_engine(f"sqlite+aiosqlite:///{file}", poolclass=NullPool)
    return async_sessionmaker(engine)


@Needs(apis=["aio"])
async def from_threads(senders):
    for sender in senders:
        answer = await asyncio.to_thread(sender.blocking.call, "counter", "where")
        assert answer == "counter@foo"


@Needs(apis=["trio"])
async def from_handlers_on_trio(node):
    assert await aio.run(asyncio.sleep, 0.001, node.address) == node.address


@with_accounts(apis=["aio"])
async def posts_in_transactions(node, folder):
    async with _sessions(folder / "store.db")() as db:
        await aio.using(db).entity(Account, "ann").post(Account.deposit, 100)
        await db.rollback()
        await aio.using(db).entity(Account, "ann").post(Account.deposit, 5)
        await db.commit()
    await until(lambda: node.call("account/ann", "balance"), 5)


@Needs(apis=["aio"])
async def exactly_once(folder):
    async def sell(db) -> int:
        return (await db.execute(text("insert into sale default values"))).lastrowid

    sessions = _sessions(folder / "shop.db")
    async with sessions.begin() as db:
        await db.execute(text("create table sale (id integer primary key)"))
    once = aio.ExactlyOnce(sessions)
    assert [await once(key, sell) for key in ("a", "a", "b")] == [1, 1, 2]
