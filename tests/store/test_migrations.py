"""Numbered migrations: beside other hosts, readers and poolers, without rights, and restored."""

import re
import sqlite3
import subprocess
import sys
from contextlib import closing
from functools import partial

import psycopg
import pytest
import trio

from clusterkit import DurableEntity, Limit, saga
from clusterkit.errors import StoreError
from clusterkit.store.dialect import Dialect
from clusterkit.store.location import parse_location
from clusterkit.store.setup import migrations
from clusterkit.store.setup.check import check
from clusterkit.store.setup.migrations import (
    MIGRATIONS,
    NUMBER,
    QUEUES,
    Migration,
    migrate,
)
from clusterkit.store.setup.preparation import prepare_addition, script
from clusterkit.store.setup.schema import LIMITS
from tests.durable.kept_stores import execute, until_rows
from tests.store.nodes import node_with, together
from tests.store.pgbouncer import PgBouncer

SMTP = Limit("smtp", per_key=1)
COLOURS = Migration(
    2, "colours", "limit", ("alter table ck_wait add column colour {i} default 0",)
)


class Mail(DurableEntity[None], kind="mail"):
    async def deliver(self) -> str:
        return "sent"

    @saga(public=True)
    async def send(self, run) -> str:
        return await run.step("send", self.deliver, limit=SMTP[self.key], priority=1)


async def result(node, key):
    return await node.entity(Mail, key).within(60).result(Mail.send)


async def send(node, key):
    await node.entity(Mail, key).post(Mail.send)
    return await result(node, key)


async def number(node):
    return (await node.store.database().read(NUMBER))[0][0]


async def with_limits(node):
    database = node.store.database()
    await database.transact(partial(prepare_addition, LIMITS, store="test"))
    return database


async def warning(url):
    found = await check(parse_location(url), 30)
    return "".join(text for text in found["warnings"] if "limits" in text)


async def logged(caplog, pattern):
    with trio.fail_after(60):
        while not (found := re.search(pattern, caplog.text)):
            await trio.sleep(0.02)
    return found


class OldStore:
    """A store without migrations. Its schema and its user, who owns nothing, have one name."""

    def __init__(self, postgres):
        self.postgres = postgres
        self.name = name = postgres.fresh_name()
        self.place = f"&schema={name}&prefix=p_"
        self.url = postgres.url() + self.place
        self.user_url = postgres.url(user=name) + self.place
        sql = script(Dialect("postgresql", "p_", name)).partition("-- Migration")[0]
        postgres.execute(
            f"{sql} create role {name} login; grant usage on schema {name} to {name};"
            f"grant select, insert, update, delete on all tables in schema {name} to {name}"
        )

    def run(self, program, *words, given=None):
        command = [self.postgres.programs / program, "-d", self.postgres.url(), *words]
        return subprocess.check_output(command, input=given)

    def dump(self, *words):
        return self.run("pg_dump", "-Fc", "--table", f"{self.name}.*", *words)

    def restore(self, dump):
        self.run("pg_restore", "--clean", "--if-exists", "-1", given=dump)


@pytest.fixture
def old(postgres):
    return OldStore(postgres)


def test_migrations_are_in_order_and_only_add():
    adds = r"create (table|index) if not exists |alter table \w+ add column .* default "
    for place, migration in enumerate(MIGRATIONS, 1):
        assert migration.number == place
        assert all(re.match(adds, change) for change in migration.changes)
        for table in migration.tables:
            assert Dialect("postgresql", "", "s").qualified(table) == f'"s".{table}'


async def test_a_later_release_adds_a_migration(store_url, monkeypatch):
    async with node_with(store_url) as node:
        database = await with_limits(node)
        await database.run_alone(COLOURS.apply)
        assert await number(node) == 0  # no number is skipped
        with monkeypatch.context() as later:
            later.setattr(migrations, "MIGRATIONS", (QUEUES, COLOURS))
            await migrate(database, COLOURS)
        await database.run_alone(QUEUES.apply)
        assert await database.read("select colour, priority from ck_wait") == []
    async with node_with(store_url, entities=[Mail]) as node:
        await node.pause_limit(SMTP["bob"])
        assert await send(node, "ann") == "sent"
    assert (await check(parse_location(store_url), 30))["migration"] == 2
    assert not await warning(store_url)


async def test_a_failed_migration_leaves_nothing(store_url):
    broken = QUEUES._replace(changes=(*QUEUES.changes, "drop table nowhere"))
    async with node_with(store_url) as node:
        database = await with_limits(node)
        with pytest.raises(StoreError, match="nowhere"):
            await database.run_alone(broken.apply)
        assert not await database.transact(QUEUES.has_columns)
        assert await number(node) == 0


async def test_two_hosts_migrate_a_file_and_its_sql_can_be_repeated(sqlite_url):
    async with node_with(sqlite_url) as a, node_with(sqlite_url, "b") as b:
        databases = await with_limits(a), await with_limits(b)
        assert await together(*map(migrate, databases)) == [None, None]
        with closing(sqlite3.connect(sqlite_url)) as file:
            file.executescript(script(Dialect("sqlite", "ck_")).partition("\n\n")[2])
        assert await number(a) == 1


async def test_two_hosts_migrate_behind_a_pooler_whatever_their_role_presets(
    old, postgres, pgbouncer_program, monkeypatch
):
    patient = migrations._ON_POSTGRESQL.replace("500ms", "60s")
    monkeypatch.setattr(migrations, "_ON_POSTGRESQL", patient)
    postgres.execute(
        f"alter role {old.name} superuser;"
        f"alter role {old.name} set statement_timeout = '300ms';"
        f"alter role {old.name} set default_transaction_isolation = serializable"
    )
    both_wait = f"""select from pg_stat_activity where usename = '{old.name}'
    and wait_event_type = 'Lock' and now() - query_start > '400ms' having count(*) = 2"""
    with PgBouncer(pgbouncer_program, postgres, users=[old.name]) as pooler:
        url = pooler.url(user=old.name)
        async with (
            node_with(url + old.place) as a,
            node_with(url + old.place, "b") as b,
        ):
            async with trio.open_nursery() as nursery:
                with postgres.connect() as writer:
                    writer.execute(f"begin; delete from {old.name}.p_limit")
                    for node in a, b:
                        nursery.start_soon(migrate, node.store.database())
                    await trio.to_thread.run_sync(postgres.wait_for, both_wait)
            assert await number(a) == 1
        with psycopg.connect(url) as other:
            assert other.execute("show lock_timeout").fetchall() == [("0",)]


async def test_a_migration_gives_way_to_a_long_reader(old, postgres, pgbouncer):
    async with node_with(pgbouncer.url() + old.place, entities=[Mail]) as node:
        with postgres.connect() as backup:
            backup.execute(f"begin; lock {old.name}.p_wait in access share mode")
            with pytest.raises(StoreError, match=r"in use.*try again later$"):
                await node.pause_limit(SMTP)
            assert not node.store.database().is_down
            assert (await send(node, "ann"), await number(node)) == ("sent", 0)
        await node.pause_limit(SMTP)
        assert await number(node) == 1


async def test_a_user_without_rights_works_and_is_told_what_the_owner_runs(old, caplog):
    async with node_with(old.user_url, entities=[Mail]) as node:
        assert await send(node, "ann") == "sent"
        with pytest.raises(StoreError, match="may not change tables") as refusal:
            await node.pause_limit(SMTP)
        command = (await logged(caplog, r"store_not_migrated.*`(.*)`"))[1]
        assert command in str(refusal.value)
        command = command.replace("cluster-cli", f"{sys.executable} -m clusterkit")
        printed = await trio.run_process(["sh", "-c", command], capture_stdout=True)
        old.run("psql", "--set", "ON_ERROR_STOP=1", given=printed.stdout * 2)
        await node.pause_limit(SMTP)
        assert (await node.limit_usage(SMTP)).paused
        await node.resume_limit(SMTP)
        assert await send(node, "bob") == "sent"
    old.postgres.execute(f"revoke all on {old.name}.p_limit_pause from {old.name}")
    assert "denied for table p_limit_pause" in await warning(old.user_url)


async def test_an_older_backup_is_restored_under_a_host(old):
    dump = old.dump()
    async with node_with(old.url, entities=[Mail]) as node:
        await node.pause_limit(SMTP["cy"])
        assert await send(node, "ann") == "sent"
        await trio.to_thread.run_sync(old.restore, dump)
        assert await send(node, "bob") == "sent"
        await until_rows(node, 1, "select 1 from ck_state where key = 'migration'")
        assert (await node.limit_usage(SMTP["cy"])).paused  # its table has stayed


async def test_steps_wait_after_a_backup_that_has_left_out_the_pauses(old, caplog):
    async with node_with(old.url, entities=[Mail]) as node:
        await node.pause_limit(SMTP["ann"])
        await node.entity(Mail, "ann").post(Mail.send)
        await until_rows(node, 1, "select 1 from ck_wait")
    dump = old.dump("--exclude-table", "*.p_limit_pause*")
    old.postgres.execute(
        f"drop table {old.name}.p_limit_pause, {old.name}.p_limit_paused"
    )
    old.restore(dump)
    async with node_with(old.url, entities=[Mail]) as node:
        await logged(caplog, r"limits_wait.*lacks a part of migration 1")
    old.postgres.execute((await warning(old.url)).split("`")[1])
    async with node_with(old.url, entities=[Mail]) as node:
        assert (await result(node, "ann"), await number(node)) == ("sent", 1)


async def test_check_notices_a_lost_column(store_url):
    async with node_with(store_url) as node:
        await migrate(database := await with_limits(node))
        await execute(node, "drop index ck_wait_urgent")
        await execute(node, "alter table ck_wait drop column priority")
        await execute(node, (await warning(store_url)).split("`")[1])
        await migrate(database)
        assert await database.read("select priority from ck_wait") == []


@pytest.mark.parametrize("is_split", [False, True])
def test_new_tables_join_those_of_limits_whatever_the_search_path(old, is_split):
    """In a split store, the tables of limits have another schema than the earlier ones."""
    own, sql = f"{old.name}_own", script(Dialect("postgresql", "p_"))
    with old.postgres.connect() as admin:
        admin.execute(f"create schema {own}; set search_path = {own}, {old.name}")
        if is_split:
            admin.execute(f"alter table p_state set schema {own}")
        admin.execute(sql[sql.index("-- Migration") :])
        for table in QUEUES.tables:
            assert not admin.execute(f"table {old.name}.p_{table}").fetchall()
        assert admin.execute(NUMBER.replace("ck_", "p_")).fetchall() == [(1,)]
        assert admin.execute("select current_schema").fetchall() == [(own,)]


async def test_a_first_pause_succeeds_if_another_has_migrated_meanwhile(
    old, monkeypatch
):
    async def come_second(work):
        await run_alone(work)
        with old.postgres.connect() as third:
            third.execute(f"begin; lock {old.name}.p_limit in exclusive mode")
            await run_alone(work)

    async with node_with(old.url) as node:
        run_alone = node.store.database().run_alone
        monkeypatch.setattr(node.store.database(), "run_alone", come_second)
        await node.pause_limit(SMTP)
        assert (await node.limit_usage(SMTP)).paused
