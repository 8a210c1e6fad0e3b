"""A shop whose hosts and writers a test disturbs. As a program, it is one writer.

A writer inserts an order and posts it in one transaction. The entity then books the order
through `ExactlyOnce`. No constraint hides a second booking.
"""

import asyncio  # noqa: TID251 - the libraries run on it
import os
import random
import sys
import threading
import uuid
from contextlib import suppress
from functools import cache

from clusterkit import aio, blocking, call

KEYS = [f"till{number}" for number in range(12)]
TABLES = """
create sequence begun;
create table orders (id bigint, till text, writer text);
create table bookings (id bigint, token text)"""


@cache
def exactly_once(is_async):
    from sqlalchemy import create_engine
    from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

    url = os.environ["SHOP_DATABASE"].removeprefix("postgresql")
    if is_async:
        engine = create_async_engine(f"postgresql+asyncpg{url}", pool_pre_ping=True)
        return aio.ExactlyOnce(async_sessionmaker(engine))
    return aio.ExactlyOnce(
        create_engine(f"postgresql+psycopg{url}", pool_pre_ping=True)
    )


def book(db, order: int, token: str) -> str:
    from sqlalchemy import text

    db.execute(text("insert into bookings values (:a, :b)"), {"a": order, "b": token})
    return token


async def book_async(db, order: int, token: str) -> str:
    return await db.run_sync(book, order, token)


class Till(aio.DurableEntity[list[tuple[int, str, bool]]], kind="till"):
    """Its state has each order, the token of its booking, and whether that was a repeat."""

    @call
    async def take(self, order: int) -> None:
        token, function = uuid.uuid4().hex[:8], book_async if order % 2 else book
        booked = await exactly_once(order % 2)(self.message_id, function, order, token)
        await asyncio.sleep(0.005)  # faults shall fall between the two commits
        self.state.append((order, booked, booked != token))

    @call
    def taken(self) -> list[tuple[int, str, bool]]:
        return self.state


def write(url, writer):
    import psycopg

    parent, rng = os.getppid(), random.Random(writer)
    while os.getppid() == parent:
        with (
            suppress(psycopg.OperationalError),
            psycopg.connect(url, application_name="writer") as db,
        ):
            while os.getppid() == parent:
                key = rng.choice(KEYS)
                till = blocking.using(db).entity(Till, key)
                [(order,)] = db.execute("select nextval('begun')")
                db.execute(
                    "insert into orders values (%s, %s, %s)", (order, key, writer)
                )
                till.post(Till.take, order)
                with db.transaction(force_rollback=True):
                    till.post(Till.take, -order)
                threading.Event().wait(
                    rng.uniform(0, 0.06)
                )  # so ids commit out of order
                db.commit() if rng.random() < 0.7 else db.rollback()


if __name__ == "__main__":
    write(os.environ["SHOP_DATABASE"], sys.argv[1])
