"""`cluster-cli store sql --entity`."""

import sqlite3
from contextlib import closing

from tests.durable.inspection.indexed_stores import STORED, Order

PLACE = f"{Order.__module__}:Order"


async def test_the_indexes_follow_the_tables(cli, sqlite_url):
    plain = (await cli("store", "sql", sqlite_url)).out
    sql = (await cli("store", "sql", sqlite_url, "--entity", PLACE)).out
    assert sql.startswith(plain)
    assert "ck_entity" not in plain
    with closing(sqlite3.connect(sqlite_url)) as connection:
        connection.executescript(sql)
        names = {
            name for (name,) in connection.execute("select name from sqlite_schema")
        }
    assert names >= {"ck_entity", *(f"ck_{index.name}" for index in STORED)}


async def test_mistakes_are_named(cli):
    ran = await cli("store", "sql", "--entity", "nowhere:Order")
    assert (ran.status, "no module nowhere" in ran.err) == (2, True)
    ran = await cli("store", "check", "app.db", "--entity", PLACE)
    assert (ran.status, "belongs to `store sql`" in ran.err) == (2, True)


class PooledOrder(Order, kind="order"):
    def __init__(self, pool):
        self.pool = pool


async def test_a_class_may_have_dependencies(cli):
    ran = await cli("store", "sql", "--entity", f"{__name__}:PooledOrder")
    assert ran.out == (await cli("store", "sql", "--entity", PLACE)).out
