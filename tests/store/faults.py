"""Faults of a store, and saves that go on through them."""

from contextlib import asynccontextmanager

import trio

from tests.store.nodes import together
from tests.store.postgres import PORT
from tests.waiting import until


def new_user(postgres, limit=-1):
    """Return a user who is no superuser, and owns the schema of the same name."""
    user = postgres.fresh_name()
    postgres.execute(
        f"create role {user} login connection limit {limit}; "
        f"create schema authorization {user}"
    )
    return user


def limited_url(postgres, limit):
    return postgres.url(user=new_user(postgres, limit))


WAITING = "select pid from pg_stat_activity where wait_event = 'SyncRep'"


def url_of(*folders):
    hosts = ",".join(map(str, folders))
    return f"postgresql://postgres@/postgres?host={hosts}&port={PORT}"


@asynccontextmanager
async def saving(store):
    """Save without a pause; yield a function that waits until all savers have gone on.

    If an acknowledged save is lost, the next one of that key raises `Stale`.
    """
    counts = [0] * 20

    async def save(n):
        version = 0
        while True:
            version = await store.save("k", str(n), version, counts[n])
            counts[n] += 1

    async def progress():
        goal = max(counts) + 2
        await until(lambda: min(counts) >= goal)

    async with trio.open_nursery() as nursery:
        for n in range(len(counts)):
            nursery.start_soon(save, n)
        await progress()
        yield progress
        await progress()
        nursery.cancel_scope.cancel()


async def losing_the_answer(sim, write, meanwhile):
    """Run a write of host a; `meanwhile` runs between its commit and its retry."""
    store = sim.store("app.db")
    before = store.execute("select * from ck_state")

    async def interfere():
        while store.execute("select * from ck_state") == before:
            await trio.sleep(0.0001)
        store.down("a")
        await trio.sleep(0.1)
        await meanwhile()
        store.up("a")

    result, failure = await together(write, interfere())
    assert failure is None
    return result
