"""SQLAlchemy's ORM with SELECT FOR UPDATE. It keeps no idempotency keys."""

import os
from contextlib import asynccontextmanager, suppress

from fastapi import FastAPI
from sqlalchemy import JSON
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Base(DeclarativeBase):
    pass


class Cart(Base):
    __tablename__ = "carts"
    key: Mapped[str] = mapped_column(primary_key=True)
    items: Mapped[dict] = mapped_column(JSON)


URL = os.environ["DATABASE"].replace("://", "+asyncpg://")
engine = create_async_engine(URL, pool_size=10, max_overflow=0)
Session = async_sessionmaker(engine, expire_on_commit=False)


@asynccontextmanager
async def lifespan(_):
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    yield


app = FastAPI(lifespan=lifespan)


@app.post("/carts/{key}/{item}")
async def add(key: str, item: str) -> int:
    while True:
        with suppress(IntegrityError):  # another request has created the cart
            async with Session.begin() as session:
                cart = await session.get(Cart, key, with_for_update=True)
                if cart is None:
                    session.add(cart := Cart(key=key, items={}))
                cart.items = {**cart.items, item: cart.items.get(item, 0) + 1}
            return cart.items[item]


@app.get("/carts/{key}/{item}")
async def read(key: str, item: str) -> int:
    async with Session() as session:
        cart = await session.get(Cart, key)
        return cart.items.get(item, 0) if cart else 0
