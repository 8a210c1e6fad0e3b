"""Shopping carts in the processes of a FastAPI application, with prices from asyncpg.

psql $DATABASE -c "create table prices as select 'tea' as item, 3 as price"
uvicorn shop:app

Further processes join the first if SEEDS names it, as `name@host:port`.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import asyncpg  # type: ignore[import-untyped]
from fastapi import FastAPI, Request

from clusterkit import aio, call, web
from clusterkit.errors import Rejected

DATABASE = os.environ["DATABASE"]
SEEDS = os.environ.get("SEEDS", "").split()
PRICE = "select price from prices where item = $1"


class Cart(aio.Entity):
    def __init__(self, pool: asyncpg.Pool) -> None:
        self.pool, self.total = pool, 0

    def dump(self) -> int:
        return self.total

    def load(self, value: int) -> None:
        self.total = value

    @call
    async def add(self, item: str) -> int:
        async with asyncio.timeout(2):
            price = await self.pool.fetchval(PRICE, item)
        if price is None:
            raise Rejected(f"we have no {item}")
        self.total += price
        await self.save()
        return self.total


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[dict[str, aio.AioNode]]:
    async with (
        asyncpg.create_pool(DATABASE) as pool,
        aio.create_cluster(
            "shop-{host}-{pid}",
            port=0,
            seeds=SEEDS,
            entities={"cart": partial(Cart, pool)},
            store=DATABASE,
        ) as node,
    ):
        yield {"node": node}


app = FastAPI(lifespan=lifespan)
app.mount("/cluster", web.app())


@app.post("/carts/{user}/{item}")
async def add(request: Request, user: str, item: str) -> int:
    node: aio.AioNode = request.state.node
    return await node.ref(Cart, "cart", key=user).call(Cart.add, item)
