"""No answer shows a turn that the synchronous standby lacks."""

from __future__ import annotations

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit import Config, DurableEntity, call, create_cluster
from clusterkit.errors import ClusterError
from clusterkit.store.postgres.primary import Primary
from tests.store.postgres import replicated
from tests.store.test_postgres_failover import WAITING
from tests.waiting import until

from .tills import Money

pytestmark = pytest.mark.long


class Till(DurableEntity[Money], kind="till", index=["cents"]):
    @call
    def add(self, cents: int) -> int:
        self.state.cents += cents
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
        if end == "restart":
            await run_sync(primary.stop)
            await run_sync(primary.start)
        else:
            primary.execute(f"select pg_terminate_backend(pid) from ({WAITING}) w")
        shown = "select 1 from ck_entity where state->>'cents' = '101'"
        await until(lambda: primary.execute(shown, database))

        async with trio.open_nursery() as nursery:
            repeat = till.within(3).idempotent("x").call
            nursery.start_soon(fails, repeat, Till.add, 100)
            if end != "unnoticed":
                nursery.start_soon(fails, till.within(3).call, Till.add, 0)
                await fails(node.find, Till, {"cents": 101}, timeout=3)
        await run_sync(standby.start)
        assert await deposit.call(Till.add, 100) == 101
        assert await till.call(Till.add, 0) == 101
