"""Nodes behind a real PgBouncer in transaction mode."""

import gc

import psycopg
import trio

from tests.store.locks.holders import holding, take, waiting
from tests.store.nodes import node_with
from tests.store.pgbouncer import PgBouncer


async def test_a_restart_of_the_pooler_is_a_pause(pgbouncer, pgbouncer_url):
    async with node_with(pgbouncer_url) as node:
        version = await node.store.save("k", "a", 0, 1)
        pgbouncer.stop()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, pgbouncer.start)
            version = await node.store.save("k", "a", version, 2)
        assert await node.store.load("k", "a") == (version, 2)


SESSION = """
select array(select pg_listening_channels()),
    array(select name from pg_settings where source = 'session'
        and name not in ('application_name', 'client_encoding')),
    array(select name from pg_prepared_statements),
    array(select objid from pg_locks where locktype = 'advisory'),
    pg_my_temp_schema()"""


async def test_nodes_leave_nothing_in_a_shared_session(pgbouncer_program, postgres):
    with PgBouncer(pgbouncer_program, postgres, default_pool_size=1) as pooler:
        url = pooler.fresh_url()
        async with node_with(url) as a, node_with(url, "b") as b:
            for _ in range(10):  # psycopg prepares a statement at its sixth use
                await a.store.table("t").update("a", lambda n: n + 1, 0)
            holder = await holding(a, a.lock("x"))
            waiter = await waiting(b, b.lock("x"))
            with trio.fail_after(60):  # it returns, because it cannot listen
                await b.store.database()._engine.listen(print)
            await holder.leave()
            await waiter.leave()
            assert waiter.grant.token > holder.grant.token
        with pooler.connect() as other:
            assert other.execute(SESSION).fetchall() == [([], [], [], [], 0)]
        assert "when not linked" not in pooler.log()


async def test_notices_for_the_session_of_another_client_are_not_kept(
    pgbouncer_program, postgres
):
    def kept():
        gc.collect()
        return sum(type(each) is psycopg.Notify for each in gc.get_objects())

    with PgBouncer(pgbouncer_program, postgres, default_pool_size=1) as pooler:
        with pooler.connect() as other:
            other.execute("listen ck_notice")
        async with node_with(pooler.fresh_url()) as node:
            before = kept()
            for _ in range(5):
                await take(node.lock("x"))
            assert kept() <= before


async def test_an_idle_node_leaves_a_full_pooler_to_others(
    pgbouncer_program, postgres, monkeypatch
):
    monkeypatch.setattr("clusterkit.store.postgres.engine.POOLED_LINGER", 0.05)
    with PgBouncer(pgbouncer_program, postgres, max_client_conn=1) as pooler:
        url = pooler.fresh_url()
        async with node_with(url) as a, node_with(url, "b") as b:
            await a.store.table("t").set("a", 1)
            assert await b.store.table("t").get("a") == 1
