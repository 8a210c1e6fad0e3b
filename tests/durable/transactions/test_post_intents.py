"""A post that is interrupted after its SQL comes first, in a class without reminders."""

import asyncio  # noqa: TID251 - ExactlyOnce runs on it
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit import DurableEntity, aio, call
from clusterkit.durable.posts.post import SET_ASIDE, UNFINISHED
from clusterkit.entities.failures import MAX_TRIES
from clusterkit.store.dialect import Dialect
from clusterkit.store.setup.preparation import script
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import until

from .databases import engine_of, eventually
from .simulated_shop import World, one_seed, open_shop, sell, sql


class Sale(DurableEntity[list[str]], kind="sale"):
    def __init__(self, work):
        super().__init__()
        self.work = work

    @call
    async def sell(self) -> None:
        await self.work(self)
        self.state.append("sold")

    @call
    def history(self) -> list[str]:
        return self.state


@Promise("sql-commits-once")
@pytest.mark.parametrize(
    ("meanwhile", "fails", "history"),
    [
        ("select 1", False, ["sold"]),
        (f"update ck_post set due = 5, error = '{UNFINISHED}'", False, ["sold"]),
        ("select 1", True, []),
        ("delete from ck_post", False, []),
        (f"update ck_post set due = {SET_ASIDE}", False, []),
        (f"update ck_post set tries = {MAX_TRIES}", False, []),
    ],
    ids=["new", "counted", "failing", "gone", "set aside", "used up"],
)
@one_seed
async def test_a_host_older_than_the_table_takes_over(sim, meanwhile, fails, history):
    async def work(sale):
        await aio.run(World.once, sale.message_id, sell)
        hosts.append(sale.node.name)
        await trio.sleep(1)
        if fails:
            raise OSError("Broken")

    await open_shop(sim)
    await sim.stop("host")
    hosts, store = [], sim.store("sales")
    for name in "ab":
        node = await sim.start(name, store="sales", entities=[partial(Sale, work)])
    await trio.sleep(10)
    for key in "stuvwxyz":
        await node.entity(Sale, key).call(Sale.history)
    assert not store.execute("select 1 from sqlite_master where name = 'ck_intent'")
    await node.entity(Sale, "x").post(Sale.sell)
    await until(lambda: hosts)
    await sim.crash(hosts[0])
    store.execute(meanwhile)
    sale = sim.nodes["b" if hosts == ["a"] else "a"].entity(Sale, "x")
    assert await sale.call(Sale.history) == history
    assert not store.execute("select 1 from ck_intent")
    await trio.sleep(20)
    assert await sale.call(Sale.history) == history
    assert await sql("select n from stock") == 9


@asynccontextmanager
async def host(url, app_url, after_sql=lambda: None):
    def count(db) -> None:
        app.runs += 1

    async def work(sale):
        await run_sync(asyncio.run, once(sale.message_id, count))
        await run_sync(after_sql)

    with engine_of(app_url) as engine:
        once, app = aio.ExactlyOnce(engine), SimpleNamespace(runs=0)
        async with node_with(url, entities=[partial(Sale, work)]) as node:
            yield node, app


@Promise("sql-commits-once")
async def test_a_post_that_loses_its_commit_comes_first_on_postgres(postgres):
    def lose_commit():
        if not lost:
            postgres.execute(
                f"update {name}.ck_state set version = version + 1 where key = 'x'"
            )
            lost.append(True)

    name, lost = postgres.fresh_name(), []
    url = f"{postgres.url()}&schema={name}"
    async with host(url, url, lose_commit) as (node, app):
        await node.entity(Sale, "x").post(Sale.sell)
        await eventually(run_sync, lambda: lost)
        assert await node.entity(Sale, "x").call(Sale.history) == ["sold"]
        assert await node.store.database().read("select 1 from ck_intent") == []
        assert app.runs == 1


async def test_without_the_table_posts_run_with_one_warning(postgres, caplog):
    name = postgres.fresh_name()
    parts = script(Dialect("postgresql", "ck_", name)).split("\n\n")
    postgres.execute("\n".join(parts[:4]))
    postgres.execute(
        f"create role {name} login; grant usage on schema {name} to {name}; "
        f"grant select, insert, update, delete on all tables in schema {name} to {name}"
    )
    urls = (f"{u}&schema={name}" for u in (postgres.url(user=name), postgres.url()))
    async with host(*urls) as (node, _):
        for key in "xy":
            await node.entity(Sale, key).post(Sale.sell)
            assert await eventually(node.entity(Sale, key).call, Sale.history) == [
                "sold"
            ]
    assert caplog.text.count("intents_not_kept") == 1
