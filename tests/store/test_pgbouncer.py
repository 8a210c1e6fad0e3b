"""Nodes behind a real PgBouncer in transaction mode."""

import trio

from tests.store.nodes import node_with


async def test_a_restart_of_the_pooler_is_a_pause(pgbouncer, pgbouncer_url):
    async with node_with(pgbouncer_url) as node:
        version = await node.store.save("k", "a", 0, 1)
        pgbouncer.stop()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, pgbouncer.start)
            version = await node.store.save("k", "a", version, 2)
        assert await node.store.load("k", "a") == (version, 2)
