"""The tables of durable entities on a real store, for tests that write rows."""

from contextlib import asynccontextmanager

from clusterkit.durable.tables import KEEP, Commit, Tables
from clusterkit.store.state.statements import CommitStatement
from tests.store.nodes import node_with

LATER = 2**62
LOGGED = CommitStatement(
    "logged",
    {"data": bytes},
    """insert into ck_post (kind, key, due, sender, posted, tries, data)
    select kind, key, 0, '', version, 0, data from given order by place""",
)


@asynccontextmanager
async def opened(url):
    async with node_with(url) as node:
        tables = Tables(node.store)
        await tables.prepare()
        yield tables, node.store.database()


async def commit(tables, key, value=KEEP, rows=None):
    loaded = await tables.load("k", key)
    [version] = await tables.commit([Commit("k", key, loaded.version, value, rows)])
    assert version > max(loaded.version, 0)
    return version


WAITING = "select pid from pg_locks where not granted"
