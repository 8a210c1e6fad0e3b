"""No answer shows a turn that the synchronous standby lacks."""

from __future__ import annotations

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit import Config, DurableEntity, Log, call, create_cluster, feed
from clusterkit.errors import ClusterError, StoreDown
from clusterkit.store.database import Database
from clusterkit.store.engine import Transaction
from clusterkit.store.postgres.primary import Primary
from tests.promises import Promise
from tests.store.faults import WAITING, url_of
from tests.store.nodes import node_with, together
from tests.store.postgres import replicated
from tests.waiting import until

from .tills import Money


class Till(DurableEntity[Money], kind="till", index=["cents"]):
    sums = Log(int)

    @feed
    def cents(self) -> int:
        return self.state.cents

    @call
    def add(self, cents: int) -> int:
        self.state.cents += cents
        if cents:
            self.sums.append(self.state.cents)
        return self.state.cents


async def fails(work, *args, **kwargs):
    with pytest.raises(ClusterError):
        await work(*args, **kwargs)


@pytest.fixture(scope="module")
def pair(postgres_server):
    with replicated(postgres_server.programs) as both:
        yield both


@pytest.fixture
def servers(pair):
    """A primary and its standby; both run, even if an earlier test has stopped one."""
    for server in pair:
        server.start()
    pair[0].wait_for("select from pg_stat_replication where sync_state = 'sync'")
    return pair


@Promise("answer-means-committed")
@pytest.mark.parametrize("end", ["restart", "terminate", "unnoticed"])
async def test_a_commit_that_only_the_primary_has_is_not_shown(
    servers, end, monkeypatch
):
    primary, standby = servers
    primary.execute(f"create database {(database := primary.fresh_name())}")
    options = {"entities": [Till], "config": Config(store_timeout=1)}
    async with create_cluster(
        "a", port=0, cookie="x", store=primary.url(database), **options
    ) as node:
        till = node.entity(Till, "ann")
        await till.call(Till.add, 1)
        assert await node.find(Till, {"cents": 1})
        if end == "unnoticed":  # as if the commit were another host's
            monkeypatch.setattr(Primary, "next_epoch", lambda _: None)
        await run_sync(standby.stop)
        deposit = till.idempotent("x")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(
                fails, till.within(0.5).idempotent("x").call, Till.add, 100
            )
            await until(lambda: primary.execute(WAITING))
        store = node.store.database()
        await until(lambda: store.is_down)
        epoch = store._epoch
        if end == "restart":
            await run_sync(primary.stop)
            await run_sync(primary.start)
        else:
            primary.execute(f"select pg_terminate_backend(pid) from ({WAITING}) w")
        shown = "select 1 from ck_entity where state->>'cents' = '101'"
        await until(lambda: primary.execute(shown, database))
        if end == "terminate":  # the session ends a moment after its commit shows
            await until(lambda: store._epoch is not epoch)

        async with trio.open_nursery() as nursery:
            repeat = till.within(3).idempotent("x").call
            nursery.start_soon(fails, repeat, Till.add, 100)
            if end != "unnoticed":
                nursery.start_soon(fails, till.within(3).call, Till.add, 0)
                await fails(node.find, Till, {"cents": 101}, timeout=3)
        await run_sync(standby.start)
        assert await deposit.call(Till.add, 100) == 101
        assert await till.call(Till.add, 0) == 101


@Promise("feed-shows-only-committed")
async def test_reads_that_wait_for_the_standby_show_its_rows_once_it_is_promoted(
    postgres_server, monkeypatch
):
    def host(url):
        options = {"entities": [Till], "config": Config(store_timeout=60)}
        return create_cluster("a", port=0, cookie="x", store=url, **options)

    async def write(url, key, cents):
        async with host(url) as writer:
            await writer.entity(Till, "ann").call(Till.add, cents)
            await writer.entity(Till, key).call(Till.add, 5)
            await writer.store.table("t").set(key, cents)
            await writer.find(Till, {"cents": 5})

    async def snapshot():
        async with till.subscribe(Till.cents) as updates:
            return (await anext(updates)).value

    async def wait_on_new_primary(database):
        waits.append(database)
        await promoted.wait()
        await await_standby(database)

    async def fail_over():
        await until(lambda: len(waits) >= 7)  # six reads, and the host's poll
        await run_sync(primary.stop)
        await run_sync(standby.start)
        await run_sync(standby.promote)
        promoted.set()

    waits, promoted, await_standby = [], trio.Event(), Database._await_standby
    with replicated(postgres_server.programs) as (primary, standby):
        await write(primary.url(), "kept", 1)
        await run_sync(standby.stop)
        primary.set("synchronous_standby_names", "")  # as if each wait were cut short
        await write(primary.url(), "lost", 100)
        async with host(url_of(primary.folder, standby.folder)) as node:
            till, table = node.entity(Till, "ann").within(60), node.store.table("t")
            await node.find(Till, {"cents": 5})
            primary.set("synchronous_standby_names", "*")
            monkeypatch.setattr(Database, "_await_standby", wait_on_new_primary)
            primary.restart()
            entries, found, keys, *others = await together(
                till.read(Till.sums),
                node.find(Till, {"cents": 5}, timeout=60),
                node.keys(Till, timeout=60),
                snapshot(),
                table.get("lost"),
                table.count(),
                fail_over(),
            )
    assert [entry.value for entry in entries] == [1]
    assert [item.key for item in found.items] == ["kept"]
    assert list(keys.items) == ["ann", "kept"]
    assert others == [1, None, 1, None]


async def test_the_store_waits_for_the_standby_only_after_a_restart(
    servers, monkeypatch
):
    primary, standby = servers
    async with node_with(primary.fresh_url(), timeout=60) as node:
        table, database = node.store.table("t"), node.store.database()
        await table.set("a", 1)
        await run_sync(standby.stop)
        statements, execute = set(), Transaction.execute
        monkeypatch.setattr(
            Transaction,
            "execute",
            lambda t, text, **values: (
                statements.add(text) or execute(t, text, **values)
            ),
        )
        assert await table.get("a") == 1
        assert len(statements) == 1

        await run_sync(primary.restart)
        assert await database.probe()
        database.timeout = 2
        errors = await together(
            table.get("a"), database.transact(lambda t: t.execute("select 1"))
        )
        assert [type(error) for error in errors] == [StoreDown] * 2
        assert "synchronous standby" in str(errors[0])
        database.timeout = 60
        await run_sync(standby.start)
        assert await table.get("a") == 1
