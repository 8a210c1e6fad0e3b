"""One statement by hand, which also keeps the idempotency key."""

import os
from contextlib import asynccontextmanager
from typing import Annotated

import asyncpg
from fastapi import FastAPI, Header

TABLES = """
create table items (cart text, item text, n int, primary key (cart, item));
create table requests (cart text, id text, answer int, at timestamptz default now(),
  primary key (cart, id))"""

# A repeated key breaks the constraint, which undoes the addition.
ADD = """
with added as (insert into items values ($1, $2, 1)
  on conflict (cart, item) do update set n = items.n + 1 returning n)
insert into requests select $1, $3, n from added returning answer"""


async def keep(_connection):
    """Save the round trip in which the pool would reset a connection."""


@asynccontextmanager
async def lifespan(_):
    async with asyncpg.create_pool(os.environ["DATABASE"], reset=keep) as pool:
        await pool.execute(TABLES)
        app.state.pool = pool
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/carts/{key}/{item}")
async def add(key: str, item: str, idempotency_key: Annotated[str, Header()]) -> int:
    try:
        return await app.state.pool.fetchval(ADD, key, item, idempotency_key)
    except asyncpg.UniqueViolationError:
        first = "select answer from requests where cart = $1 and id = $2"
        return await app.state.pool.fetchval(first, key, idempotency_key)


@app.get("/carts/{key}/{item}")
async def read(key: str, item: str) -> int:
    query = "select n from items where cart = $1 and item = $2"
    return await app.state.pool.fetchval(query, key, item) or 0
