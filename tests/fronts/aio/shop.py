"""Actors that use asyncpg, SQLAlchemy and httpx, and trials that any host can run.

The variable DATABASE has the URL of an empty PostgreSQL database.
"""

import asyncio
import os
from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace

import asyncpg
import httpx
import pytest
from fastapi import FastAPI, Request
from sqlalchemy import column, func, insert, select, table
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from clusterkit import Config, aio, call, stream, web
from clusterkit.errors import CallTimeout, Rejected

PATIENT = Config(call_timeout=60, drain_timeout=60)
SALES = table("sales", column("cart"), column("price"))
SLEEPING = "select pid from pg_stat_activity where state = 'active' and query = $1"
SLEEP = "select pg_sleep(600)"

shared = SimpleNamespace()
"""What the program has opened, for the actors as well."""


@asynccontextmanager
async def libraries():
    url = os.environ["DATABASE"]
    engine = create_async_engine(url.replace("postgresql:", "postgresql+asyncpg:"))
    async with (
        asyncpg.create_pool(url, min_size=1) as shared.pool,
        httpx.AsyncClient(timeout=60, trust_env=False, verify=False) as shared.http,
    ):
        await shared.pool.execute(
            "create table if not exists sales (cart text, price int)"
        )
        shared.engine = engine
        try:
            yield
        finally:
            await engine.dispose()


class Cart(aio.Entity):
    total = 0

    def dump(self):
        return self.total

    def load(self, state):
        self.total = state

    async def terminate(self, reason):
        await shared.pool.execute(
            "insert into sales values ($1, 0)", f"end of {self.key}"
        )

    @call
    async def buy(self, *prices):
        async with shared.pool.acquire() as connection, connection.transaction():
            for price in prices:
                if price < 0:
                    raise Rejected("a price cannot be negative")
                await connection.execute(
                    "insert into sales values ($1, $2)", self.key, price
                )
        self.total += sum(prices)
        await self.save()
        return self.total

    @call
    def note(self, price):
        """Change the state, and leave the saving to the node."""
        self.total += price
        return self.total

    @call
    async def buy_with_orm(self, price):
        async with AsyncSession(shared.engine) as session, session.begin():
            await session.execute(insert(SALES).values(cart=self.key, price=price))
            mine = select(func.sum(SALES.c.price)).where(SALES.c.cart == self.key)
            return await session.scalar(mine)

    @call(concurrent=True)
    async def buy_slowly(self, seconds=None):
        try:
            async with (
                shared.pool.acquire() as connection,
                connection.transaction(),
                asyncio.timeout(seconds),
            ):
                await connection.execute("insert into sales values ($1, 1)", self.key)
                await connection.execute(SLEEP)
        except TimeoutError:
            return "too slow"

    @stream
    async def download(self, lines, url):
        async with shared.http.stream("GET", url) as response:
            async for line in response.aiter_lines():
                await lines.send(line)


async def sales(key):
    rows = await shared.pool.fetch("select price from sales where cart = $1", key)
    return sorted(row["price"] for row in rows)


async def until_queries_sleep(n):
    while len(await shared.pool.fetch(SLEEPING, SLEEP)) != n:
        await asyncio.sleep(0.01)


async def a_transaction_commits_or_rolls_back(cart, key):
    assert await cart.call(Cart.buy, 2, 3) == 5
    with pytest.raises(Rejected, match="negative"):
        await cart.call(Cart.buy, 7, -1)
    assert await cart.call(Cart.buy, 4) == 9
    assert await sales(key) == [2, 3, 4]


async def a_session_of_sqlalchemy_commits(cart, key):
    assert [await cart.call(Cart.buy_with_orm, n) for n in (2, 3)] == [2, 5]
    assert await sales(key) == [2, 3]


async def a_cancelled_caller_cancels_the_query(cart, key):
    caller = asyncio.create_task(cart.call(Cart.buy_slowly))
    await until_queries_sleep(1)
    caller.cancel()
    await until_queries_sleep(0)
    assert caller.cancelled()
    assert await cart.call(Cart.buy, 2) == 2
    assert await sales(key) == [2]


async def a_timeout_on_either_side_cancels_the_query(cart, key):
    assert await cart.call(Cart.buy_slowly, 0.05) == "too slow"
    with pytest.raises(CallTimeout):
        await cart.within(0.1).call(Cart.buy_slowly)
    await until_queries_sleep(0)
    assert await sales(key) == []


async def a_response_streams_until_its_reader_goes(cart, key):
    wanted, has_gone = asyncio.Event(), asyncio.Event()

    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nfirst\n")
        await wanted.wait()
        writer.write(b"second\n")
        await reader.read()
        writer.close()
        has_gone.set()

    async def read(url):
        async with cart.stream(Cart.download, url) as lines:
            async for line in lines:
                await received.put(line)

    received = asyncio.Queue()
    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        reading = asyncio.create_task(read(f"http://127.0.0.1:{port}"))
        assert await received.get() == "first"
        wanted.set()
        assert await received.get() == "second"
        reading.cancel()
        await has_gone.wait()
    assert await cart.call(Cart.note, 1) == 1


TRIALS = {
    trial.__name__: trial
    for trial in (
        a_transaction_commits_or_rolls_back,
        a_session_of_sqlalchemy_commits,
        a_cancelled_caller_cancels_the_query,
        a_timeout_on_either_side_cancels_the_query,
        a_response_streams_until_its_reader_goes,
    )
}


async def try_out(node, name):
    await TRIALS[name](node.ref(Cart, "cart", key=name), name)
    return "passed"


def shop():
    options = {"port": 0, "cookie": "shop", "config": PATIENT}
    store = os.environ["DATABASE"]
    return aio.create_cluster("shop", entities={"cart": Cart}, store=store, **options)


# Under uvicorn:


@asynccontextmanager
async def lifespan(_):
    async with libraries(), shop() as node:
        yield {"node": node}


app = FastAPI(lifespan=lifespan)
app.mount("/cluster", web.app())


@app.post("/try/{name}")
async def try_in_view(request: Request, name: str):
    return await try_out(request.state.node, name)


@app.post("/note/{price}")
async def note(request: Request, price: int):
    return await request.state.node.call("cart/open", "note", price)


# Under `cluster-cli run`, which has no program around the node:


class Keeper(aio.GenServer):
    async def init(self):
        self.stack = AsyncExitStack()
        await self.stack.enter_async_context(libraries())

    async def terminate(self, reason):
        await self.stack.aclose()

    @call
    async def try_out(self, name):
        return await try_out(self.node, name)
