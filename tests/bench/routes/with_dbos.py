"""A workflow of DBOS with one transaction. It also keeps a record of each call."""

import os
from typing import Annotated

from dbos import DBOS, SetWorkflowID, SQLAlchemyDatasource
from fastapi import FastAPI, Header
from sqlalchemy import create_engine, text

TABLE = text(
    "create table items (cart text, item text, n int, primary key (cart, item))"
)
READ = text("select n from items where cart = :key and item = :item")
ADD = text("""insert into items values (:key, :item, 1)
on conflict (cart, item) do update set n = items.n + 1 returning n""")

URL = os.environ["DATABASE"].replace("://", "+psycopg://")
DBOS(
    config={
        "name": "shop",
        "system_database_url": URL,
        "enable_otlp": False,
        "log_level": "ERROR",
    }
)
engine = create_engine(URL, pool_size=10)
with engine.begin() as first:
    first.execute(TABLE)
source, app = SQLAlchemyDatasource.create(URL, engine=engine), FastAPI()


@source.transaction(isolation_level="READ COMMITTED")
def write(key: str, item: str) -> int:
    return source.sql_session().execute(ADD, {"key": key, "item": item}).scalar_one()


@DBOS.workflow()
def increment(key: str, item: str) -> int:
    return write(key, item)


@app.post("/carts/{key}/{item}")
def add(key: str, item: str, idempotency_key: Annotated[str, Header()]) -> int:
    with SetWorkflowID(f"{key}/{idempotency_key}"):
        return increment(key, item)


@app.get("/carts/{key}/{item}")
def read(key: str, item: str) -> int:
    with engine.connect() as connection:
        return connection.execute(READ, {"key": key, "item": item}).scalar() or 0


DBOS.launch()
