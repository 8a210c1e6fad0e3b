"""Shopping carts in the processes of a FastAPI application, with prices from asyncpg.

It needs clusterkit[web,metrics,postgres], fastapi, uvicorn, asyncpg and a cookie.

psql $DATABASE -c "create table prices as select 'tea' as item, 3 as price"
CLUSTERKIT_NAME=one uvicorn carts:app

Each process is a node with a name and port of its own, so do not use `--workers`.
For more processes, see "Several processes" in the docstring of `web.lifespan`.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Annotated, Any

import asyncpg  # type: ignore[import-untyped]
from fastapi import Depends, FastAPI

import clusterkit.web
from clusterkit import ActorRef, aio, call, load_settings
from clusterkit.aio import web
from clusterkit.errors import Rejected

DATABASE = os.environ["DATABASE"]
PRICE = "select price from prices where item = $1"


class Cart(aio.DurableEntity[int], kind="cart"):
    def __init__(self, pool: asyncpg.Pool) -> None:
        self.pool = pool

    @call
    async def add(self, item: str) -> int:
        async with asyncio.timeout(2):
            price = await self.pool.fetchval(PRICE, item)
        if price is None:
            raise Rejected(f"we have no {item}")
        self.state += price
        return self.state


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, Any]]:
    options = load_settings(store=DATABASE).options
    async with (
        asyncpg.create_pool(DATABASE) as pool,
        web.lifespan(**options, entities=[partial(Cart, pool)])(app) as state,
    ):
        yield state


app = FastAPI(lifespan=lifespan, exception_handlers=web.ERRORS)
app.mount("/cluster", clusterkit.web.app())


@app.post("/carts/{key}/{item}")
async def add(
    cart: Annotated[ActorRef[Cart], Depends(web.entity(Cart))], item: str
) -> int:
    return await cart.call(Cart.add, item)
