"""A real primary and its synchronous standby change places, fall silent and go away."""

import signal
from contextlib import suppress
from functools import partial

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit.errors import StoreDown, StoreReadOnly
from clusterkit.store.postgres import MOST_CONNECTIONS
from tests.store.faults import WAITING, saving, url_of
from tests.store.nodes import node_with, together
from tests.store.pgbouncer import PgBouncer
from tests.store.postgres import replicated
from tests.waiting import until

BLOCKED = "select pid from pg_locks where not granted"
LISTENING = (
    "select pid from pg_stat_activity where query like 'listen %' and state = 'idle'"
)


@pytest.fixture
def servers(postgres):
    with replicated(postgres.programs) as both:
        yield both


def point(name, server):
    """Let a link stand for a DNS name or a proxy that leads to a server."""
    name.unlink(missing_ok=True)
    name.symlink_to(server.folder)


def switch_over(old, new):
    """Let the old primary come back as a standby that lags."""
    old.stop()
    new.promote()
    old.follow(new)
    old.execute("select pg_wal_replay_pause()")


async def after_retries(node, action):
    """Run a blocking function once the node has repeated some attempts."""
    database = node.store.database()
    goal = database.retries + 6
    await until(lambda: database.retries >= goal)
    await run_sync(action)


async def hold_a_lock(node):
    async with node.lock("another", ttl=600):
        pass


async def count_probes(node, number):
    """Wait until the node has asked so many times why its server is silent."""
    primary, ended = node.store.database()._engine._primary, []
    ask = primary._sever_lost
    primary._sever_lost = lambda: ended.append(ask()) or ended[-1]
    await until(lambda: len(ended) >= number)


async def test_all_work_that_meets_only_a_standby_pauses(servers):
    primary, standby = servers
    url = url_of(primary.folder, standby.folder)

    async def start():
        async with node_with(url, "b"):
            pass

    async with node_with(url) as node, saving(node.store):
        table = node.store.table("t")
        await run_sync(primary.stop, signal.SIGQUIT)
        results = await together(
            table.set("a", 1),
            node.store.table("other").clear(),
            hold_a_lock(node),
            start(),
            after_retries(node, standby.promote),
        )
        assert results == [None] * 5


@pytest.mark.parametrize("through", ["name", "pooler"])
async def test_loads_follow_an_address_that_moves_late(
    servers, through, pgbouncer_program
):
    old, new = servers
    name = new.folder / "name"
    point(name, old)
    address = type("Address", (), {"folder": name})
    with PgBouncer(pgbouncer_program, address) as pooler:
        url = url_of(name) if through == "name" else pooler.url()
        async with node_with(url) as node:
            await node.store.save("k", "a", 0, 1)
            await run_sync(switch_over, old, new)
            async with node_with(new.url(), "b") as other:
                version = await other.store.save("k", "b", 0, 100)
            assert await together(
                node.store.load("k", "b"),
                after_retries(node, partial(point, name, new)),
            ) == [(version, 100), None]


async def test_a_pooler_that_has_met_a_standby_serves_it_once_promoted(
    servers, pgbouncer_program
):
    _, standby = servers
    with PgBouncer(pgbouncer_program, standby) as pooler:
        pooler.connect().close()
        await run_sync(standby.promote)
        async with node_with(pooler.url()) as node:
            assert await node.store.save("k", "a", 0, 1)


async def test_a_silent_primary_is_left_for_good_by_all_connections(servers):
    old, new = servers
    # libpq alone would wait for the first host for longer than the time limit.
    url = f"{url_of(old.folder, new.folder)}&connect_timeout=600"
    async with node_with(url) as node:
        database, table = node.store.database(), node.store.table("t")
        database.listen("topic", print)
        await until(lambda: old.execute(LISTENING))
        async with node.lock("held", ttl=600), saving(node.store) as progress:
            with old.frozen():
                await run_sync(new.promote)
                await progress()
                await until(lambda: new.execute(LISTENING))
            # Both take writes now, and the old one comes first in the URL.
            await table.set("a", 1)
        with trio.move_on_after(1), new.frozen():
            assert await table.get("a") == 1  # no answer is better than a stale one
        await run_sync(new.kill_backends, signal.SIGTERM)
        assert await table.get("a") == 1


async def test_a_replaced_primary_is_not_used_while_its_successor_restarts(servers):
    old, new = servers
    old.execute("create user app; grant create on schema public to app")
    url = url_of(old.folder, new.folder).replace("postgres@", "app@")
    async with node_with(url) as node:
        await run_sync(old.stop, signal.SIGQUIT)
        await run_sync(new.promote)
        version = await node.store.save("k", "a", 0, 100)
        await run_sync(old.start)  # as after a reboot of its machine
        await run_sync(new.stop)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(after_retries, node, new.start)
            assert await node.store.load("k", "a") == (version, 100)


async def test_a_user_who_may_not_read_the_timeline_has_a_store(postgres):
    name = postgres.fresh_name()
    postgres.execute(f"create user {name}")
    await run_sync(postgres.execute, f"create database {name} owner {name}")
    postgres.execute("revoke execute on function pg_control_system from public", name)
    async with node_with(postgres.url(name, name)) as node:
        assert await node.store.save("k", "a", 0, 1)


async def test_an_address_may_move_to_another_database_with_a_lower_timeline(
    servers, postgres
):
    _, promoted = servers
    await run_sync(promoted.promote)
    point(name := promoted.folder / "name", promoted)
    prefix = f"&prefix={postgres.fresh_name()}_"
    async with node_with(url_of(name) + prefix) as node:
        async with node_with(postgres.url() + prefix, "b") as other:
            version = await other.store.save("k", "a", 0, 1)
        point(name, postgres)
        await run_sync(promoted.stop)
        assert await node.store.load("k", "a") == (version, 1)


async def test_one_lost_connection_ends_the_idle_ones(postgres, postgres_url):
    async with node_with(postgres_url) as node:
        database, table = node.store.database(), node.store.table("t")
        database.listen("topic", print)
        before = await until(lambda: postgres.execute(LISTENING))
        await table.set("a", 1)
        with postgres.frozen(accepts=True):
            assert await table.get("a") == 1
            await until(lambda: set(postgres.execute(LISTENING)) - set(before))


@pytest.mark.parametrize("url", ["postgres_url", "pgbouncer_url"])
async def test_slow_work_is_not_repeated(request, postgres, url):
    async with node_with(request.getfixturevalue(url), timeout=300) as node:
        database = node.store.database()
        with postgres.connect() as administrator:
            administrator.execute("select pg_advisory_lock(7)")
            wait = "select 1 from pg_advisory_xact_lock_shared(7)"

            async def release():
                try:
                    await until(lambda: len(postgres.execute(BLOCKED)) >= 2)
                    retries = database.retries
                    await count_probes(node, 1)
                    assert database.retries == retries
                finally:
                    administrator.execute("select pg_advisory_unlock(7)")

            assert await together(
                database.read(wait),
                database.transact(lambda t: t.execute(wait)),
                release(),
            ) == [[(1,)], [(1,)], None]


async def test_a_slow_read_that_was_given_up_frees_its_place(postgres, postgres_url):
    sleeping = "select pid from pg_stat_activity where wait_event = 'PgSleep'"
    async with node_with(postgres_url) as node:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.store.database().read, "select pg_sleep(600)")
            await until(lambda: postgres.execute(sleeping))
            nursery.cancel_scope.cancel()
        try:
            assert await node.store.load("k", "a") == (0, None)
        finally:
            postgres.execute(
                f"select pg_terminate_backend(pid) from ({sleeping}) found"
            )


@pytest.mark.parametrize("through", ["direct", "pooler"])
async def test_without_the_standby_no_write_returns_and_no_backends_pile_up(
    servers, through, pgbouncer_program
):
    primary, standby = servers
    with PgBouncer(pgbouncer_program, primary) as pooler:
        async with node_with(
            (primary if through == "direct" else pooler).url()
        ) as node:
            store, database = node.store, node.store.database()
            version = await store.save("k", "a", 0, 1)
            await run_sync(standby.stop)
            insert = "insert into ck_lock values (md5(random()::text), 1, 1)"
            database.timeout = 0.05
            with pytest.raises(StoreDown):  # it is given up before its commit
                await database.transact(lambda t: t.execute("select pg_sleep(0.1)"))
            for n in range(2 * MOST_CONNECTIONS):
                errors = await together(
                    store.save("k", str(n), 0, 1),
                    database.transact(lambda t: t.execute(insert)),
                )
                assert {type(error) for error in errors} == {StoreDown}
            database.timeout = 30
            assert await store.load("k", "a") == (version, 1)
            assert len(primary.execute(WAITING)) < MOST_CONNECTIONS
            await run_sync(standby.start)
            assert await store.save("k", "a", version, 2) > version


@pytest.mark.parametrize("through", ["direct", "pooler"])
async def test_a_commit_that_only_the_primary_has_is_not_acknowledged(
    servers, through, pgbouncer_program, request
):
    primary, standby = servers
    primary.set("client_min_messages", "error")  # only a warning tells of such a commit
    url = primary.url()
    if through == "pooler":
        pooler = PgBouncer(pgbouncer_program, primary)
        request.addfinalizer(pooler.__exit__)
        url = pooler.__enter__().url()
    async with node_with(url, timeout=100) as node:
        table, done = node.store.table("t"), []
        await table.set("a", 1)
        await run_sync(standby.stop)

        async def write(work):
            done.append(await work())

        async with trio.open_nursery() as nursery:
            nursery.start_soon(write, table.clear)  # its retry finds nothing to do
            nursery.start_soon(write, partial(node.store.save, "k", "a", 0, 1))
            for end in ("cancel", "terminate", "cancel"):
                await until(lambda: done or len(primary.execute(WAITING)) == 2)
                assert not done
                goal = node.store.database().retries + 2
                primary.execute(f"select pg_{end}_backend(pid) from ({WAITING}) found")
                await until(lambda: done or node.store.database().retries >= goal)  # noqa: B023
            assert not done
            await run_sync(standby.start)


@pytest.mark.parametrize("url", ["postgres_url", "pgbouncer_url"])
async def test_saves_that_wait_for_a_lock_leave_no_backends_behind(
    request, postgres, url
):
    url = request.getfixturevalue(url)
    waiting = partial(postgres.execute, BLOCKED)
    async with node_with(url) as node:
        with postgres.connect() as administrator:
            administrator.execute(f"begin; lock table {url.rpartition('=')[2]}state")
            node.store.database().timeout = 0.05
            for _ in range(10):
                with pytest.raises(StoreDown):
                    await node.store.save("k", "a", 0, 1)
            assert len(waiting()) <= 1
            node.store.database().timeout = 30
            assert await node.store.database().read("show lock_timeout") == [("10s",)]


async def test_a_server_that_is_set_to_read_only_is_a_pause_and_then_an_error(postgres):
    async with node_with(postgres.fresh_url()) as node:
        set_to = partial(postgres.set, "default_transaction_read_only")

        async def is_refused():
            with suppress(StoreDown):  # this machine has stalled
                with pytest.raises(
                    StoreReadOnly, match="default_transaction_read_only"
                ):
                    await node.store.table("t").clear()
                return True

        set_to("on")
        try:
            postgres.kill_backends(signal.SIGTERM)
            node.store.database().timeout = 0.2
            with trio.fail_after(60):
                while not await is_refused():
                    pass
            node.store.database().timeout = 30
            version, _ = await together(
                node.store.save("k", "a", 0, 1),
                after_retries(node, partial(set_to, "off")),
            )
            assert await node.store.load("k", "a") == (version, 1)
        finally:
            set_to("off")
