"""Shopping carts in the processes of a FastAPI application, with prices from asyncpg.

It needs clusterkit[web,metrics,postgres], fastapi, uvicorn, asyncpg and a cookie.

psql $DATABASE -c "create table prices as select 'tea' as item, 3 as price"
CLUSTERKIT_NAME=one uvicorn shop:app

Each process is a node with a name and port of its own, so do not use `--workers`.
For more processes, see "Several processes and machines" in how-to/web-frameworks.md.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import asyncpg  # type: ignore[import-untyped]
from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse

from clusterkit import aio, call, load_settings, web
from clusterkit.errors import CallTimeout, NodeDown, NotSaved, Rejected

DATABASE = os.environ["DATABASE"]
PRICE = "select price from prices where item = $1"


class Cart(aio.Entity, kind="cart"):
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
    options = load_settings(store=DATABASE).options
    async with (
        asyncpg.create_pool(DATABASE) as pool,
        aio.create_cluster(**options, entities=[partial(Cart, pool)]) as node,
    ):
        yield {"node": node}


app = FastAPI(lifespan=lifespan)
app.mount("/cluster", web.app())


@app.post("/carts/{user}/{item}")
async def add(request: Request, user: str, item: str) -> int:
    node: aio.AioNode = request.state.node
    return await node.entity(Cart, user).call(Cart.add, item)


@app.exception_handler(Rejected)
async def refused(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, status_code=409)


@app.exception_handler(NodeDown)
@app.exception_handler(NotSaved)
@app.exception_handler(CallTimeout)
async def unavailable(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": type(error).__name__}, status_code=503)
