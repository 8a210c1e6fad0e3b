"""Real databases with the tables of a store, and posts into them."""

from __future__ import annotations

import sqlite3
from contextlib import closing, contextmanager, suppress

import msgpack
import trio
from sqlalchemy import create_engine

from clusterkit import DurableEntity, blocking, call
from clusterkit.errors import ConfigError
from clusterkit.store.dialect import Dialect
from clusterkit.store.setup import preparation, schema


class Basket(DurableEntity[list[int]], kind="basket"):
    @call
    def add(self, item: int) -> None:
        self.state.append(item)

    @call
    def items(self) -> list[int]:
        return self.state

    @call
    def post_by_sql(self, path: str) -> str:
        with closing(sqlite3.connect(path)) as db:
            try:
                blocking.using(db).entity(Basket, "other").post(Basket.add, 1)
            except ConfigError as error:
                return str(error)
        return "posted"


class Undone(Exception): ...


class Database:
    """A database with the tables of a store, and no host."""

    def __init__(self, engine, request, *, in_schema=False):
        self.options = {}
        if engine == "sqlite":
            self.url, self._server = request.getfixturevalue("sqlite_url"), None
            self.table = "ck_post"
            with closing(sqlite3.connect(self.url)) as db:
                db.execute("pragma synchronous = off")
                db.executescript(preparation.script(Dialect(engine, "ck_")))
            return
        self._server = server = request.getfixturevalue("postgres")
        self.url, name = server.url(), server.fresh_name()
        self.options = {"schema": name} if in_schema else {"prefix": f"{name}_"}
        dialect = Dialect(engine, **{"prefix": "ck_", **self.options})
        self.table = dialect.qualified("post")
        create = [dialect.render(text) for text in schema.DURABLE.create.split(";\n")]
        server.execute(";".join([f"create schema {name}"] * in_schema + create))

    def rows(self, columns):
        query = f"select {columns} from {self.table} order by id"
        if self._server:
            return self._server.execute(query)
        with closing(sqlite3.connect(self.url)) as db:
            return db.execute(query).fetchall()

    def items(self):
        return [msgpack.unpackb(data)[4][0] for (data,) in self.rows("data")]


async def post_and_undo(library, url, key, **options):
    """Commit the items 1, 2, 3 and 4, and roll all others back."""
    async with library.open(url, False) as app:

        async def add(item):
            await app.post(Basket, key, Basket.add, item, **options)

        with suppress(Undone):
            async with app.begin():
                await add(-1)
                raise Undone
        async with app.begin():
            await add(1)
            with suppress(Undone):
                async with app.begin(nested=True):
                    await add(-2)
                    raise Undone
            async with app.begin(nested=True):
                await add(2)
            await add(3)
        async with app.begin():
            await add(4)


@contextmanager
def engine_of(url):
    if url.startswith("postgresql:"):
        url = url.replace(":", "+psycopg:", 1)
        engine = create_engine(url.replace("&schema=", "&options=-csearch_path%3D"))
    else:
        engine = create_engine(f"sqlite:///{url}")
    try:
        yield engine
    finally:
        engine.dispose()


async def eventually(ask, *args):
    with trio.fail_after(30):
        while not (found := await ask(*args)):
            await trio.sleep(0.02)
    return found
