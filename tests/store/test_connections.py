"""Idle nodes give connections back, so that many nodes fit into one server."""

import logging
import os
import threading
from collections import Counter
from contextlib import aclosing
from math import inf

import pytest
import trio

from clusterkit import Entity, cast
from clusterkit.store.engine import Attempt
from tests.store.faults import limited_url, new_user
from tests.store.nodes import node_with, together
from tests.store.pgbouncer import PgBouncer
from tests.waiting import until

CROWD = float(os.environ.get("CLUSTERKIT_TEST_CROWD") or 0)
"""Seconds for which a whole crowd is watched. Without it, a fifth of the crowd runs."""


def backends(connection, user):
    sql = "select pid from pg_stat_activity where usename = %s"
    return {pid for (pid,) in connection.execute(sql, [user])}


async def open_four(node):
    """Let a node use three connections for transactions and one for a read, at once."""
    database, all_there = node.store.database(), threading.Barrier(4, timeout=60)
    modes = ["read", *["transaction"] * 3]
    results = await together(
        *(database.request(lambda _: all_there.wait(), mode) for mode in modes)
    )
    assert sorted(place for place, _ in results) == [0, 1, 2, 3]


async def test_spare_connections_close_and_later_the_last_one(postgres, monkeypatch):
    monkeypatch.setattr("clusterkit.store.pool.SPARE", 0.05)
    user = new_user(postgres)
    with postgres.connect() as admin:
        async with node_with(postgres.url(user=user)) as node:
            await open_four(node)
            await until(lambda: len(backends(admin, user)) == 1)
            await node.store.table("t").set("a", 1)
            monkeypatch.setattr("clusterkit.store.postgres.engine.LINGER", 0.05)
            await until(lambda: not backends(admin, user))
            assert await node.store.table("t").get("a") == 1
            await until(lambda: not backends(admin, user))


async def test_each_mode_keeps_its_connection_while_requests_overlap(
    postgres, monkeypatch
):
    from clusterkit.store.postgres.engine import PostgresEngine

    async def backend_of(mode, wait=lambda: None):
        def work(transaction):
            wait()
            return transaction.execute("select pg_backend_pid()")

        return await pool.run(work, mode, Attempt())

    monkeypatch.setattr("clusterkit.store.pool.SPARE", 600)
    modes, both_there = ("read", "save"), threading.Barrier(2, timeout=60)
    async with node_with(postgres.fresh_url()) as node:
        location = node.store.database().location
    async with aclosing(PostgresEngine(location, 60)) as pool:
        own = await together(*(backend_of(mode, both_there.wait) for mode in modes))
        assert [await backend_of(mode) for mode in modes] == own
        monkeypatch.setattr("clusterkit.store.pool.SPARE", 0)
        assert await backend_of("read") == await backend_of("save")


async def test_a_node_that_gets_one_connection_does_all_its_work_on_it(postgres):
    async def work(key):
        async with node.lock(key):
            return await node.store.table("t").update(key, lambda n: n + 1, 0)

    async with node_with(limited_url(postgres, 1)) as node:
        assert await together(*map(work, "abcd")) == [1] * 4


async def test_a_full_server_is_a_pause_for_a_node_that_starts(postgres):
    url = limited_url(postgres, 4)
    async with node_with(url) as first:
        await open_four(first)
        async with node_with(url, "b") as second:
            await second.store.table("t").set("a", 1)
        assert await first.store.table("t").get("a") == 1


async def crowd(url, size, period, inspect, plain=0):
    """Start nodes at once that do all that idle nodes do; inspect them while they run.

    Each hosts entities with reminders, holds a lock, and offers to run a job. Ten of them
    wait to become the leader. Then `plain` more nodes start, which save a value and hold a
    lock: one process is too slow for hundreds of hosts.
    """
    rung, runs, leaders, ready, done = set(), [], [], [], trio.Event()

    class Alarm(Entity):
        @cast
        async def set(self):
            await self.remind("r", after=0.1)

        async def handle_reminder(self, reminder):
            rung.add(self.key)

    async def job(run):
        runs.append(run)

    async def lead(node):
        async with node.lock("leader", timeout=inf):
            leaders.append(node)
            await trio.sleep_forever()

    async def serve(n):
        async with (
            node_with(url, f"n{n}", entities={"alarm": Alarm}) as node,
            node.lock(node.name),
            trio.open_nursery() as nursery,
        ):
            node.once("job", job, every=period)
            if n < 10:
                nursery.start_soon(lead, node)
            await node.ref(Alarm, "alarm", key=node.name).cast(Alarm.set)
            ready.append(node)
            await done.wait()
            nursery.cancel_scope.cancel()

    async def rest(name, task_status):
        async with node_with(url, name) as node, node.lock(name):
            await node.store.table("t").set(name, 1)
            task_status.started()
            await done.wait()
            assert await node.store.table("t").get(name) == 1

    async with trio.open_nursery() as nursery:
        for n in range(size):
            nursery.start_soon(serve, n)
        await until(lambda: len(rung) == len(ready) == size and runs and leaders, 300)
        for n in range(plain):
            await nursery.start(rest, f"plain{n}")
        await inspect()
        async with node_with(url, "late") as late:
            await late.store.table("t").set("a", 1)
        assert len(leaders) == 1
        done.set()


async def test_nodes_at_rest_have_one_connection_each_and_few_listen(
    postgres, monkeypatch
):
    # After a pause of the machine, nodes reopen connections, and keep them for so long.
    monkeypatch.setattr("clusterkit.store.pool.STEADY", 5.0)
    user = new_user(postgres, 16)

    async def inspect():
        with postgres.connect() as admin:
            await until(lambda: len(backends(admin, user)) <= 10 + 4)

    await crowd(postgres.url(user=user), 10, 2, inspect)


@pytest.mark.timeout(600 + CROWD)
@pytest.mark.parametrize("size", [50, 200])
async def test_a_crowd_fits_into_a_server_with_100_connections(
    postgres, pgbouncer_program, size, caplog, monkeypatch
):
    part, is_pooled = 1 if CROWD else 5, size == 200
    size, most = size // part, 70 // part
    if not CROWD:  # as above
        monkeypatch.setattr("clusterkit.store.pool.STEADY", 5.0)
    user = new_user(postgres)

    async def until_few():
        with postgres.connect() as admin:
            await until(lambda: len(backends(admin, user)) <= most, 300)

    async def watch():
        counts = []
        with postgres.connect() as admin, trio.move_on_after(CROWD):
            while True:
                counts.append(len(backends(admin, user)))
                await trio.sleep(0.1)
        counts.sort()
        print(f"\n{size} nodes: median {counts[len(counts) // 2]}, most {counts[-1]}")  # noqa: T201
        assert counts[len(counts) // 2] < most

    options = {"users": [user], "max_client_conn": 7 * size}
    with PgBouncer(pgbouncer_program, postgres, **options) as pooler:
        url = (pooler if is_pooled else postgres).url(user=user)
        hosts = 20 // part if is_pooled else size
        await crowd(url, hosts, 30 // part, watch if CROWD else until_few, size - hosts)
    warnings = Counter(r.msg for r in caplog.records if r.levelno >= logging.WARNING)
    # The others say that one process is slow to start and end so many nodes.
    assert warnings.keys() <= {"loop_held %s", "not_left %s"}
