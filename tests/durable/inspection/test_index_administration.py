"""Indexes under a role's time limits, and the steps of an administrator."""

import re

import pytest

from clusterkit.errors import StoreError
from clusterkit.store.dialect import Dialect
from clusterkit.store.search.indexes import index_script
from clusterkit.store.setup.preparation import script
from tests.durable.inspection.indexed_stores import (
    STORED,
    Order,
    Unindexed,
    assert_found,
    fill,
    found,
    psql,
    quick,  # noqa: F401 - a fixture
)
from tests.store.nodes import node_with


@pytest.mark.parametrize("limit", ["statement", "lock"])
async def test_find_names_the_limit_that_ends_a_build_behind_a_pooler(
    postgres, pgbouncer, limit
):
    name = postgres.fresh_name()
    postgres.execute(f"create database {name}")
    postgres.execute(f"alter database {name} set {limit}_timeout = '1s'")
    await fill(postgres.url(name))
    with postgres.connect(name) as older, older.transaction():
        older.execute("lock ck_state in row exclusive mode")  # a build waits for it
        async with node_with(pgbouncer.url(name), entities=[Order]) as node:
            with pytest.raises(StoreError, match=f"{limit} timeout; behind a pooler"):
                await found(node)
    async with node_with(postgres.url(name), entities=[Order]) as node:
        await assert_found(node)


async def test_work_that_runs_alone_has_no_time_limits(postgres):
    url = f"{postgres.fresh_url()}&options=-cstatement_timeout%3D9s"
    shown = []
    async with node_with(url) as node:
        await node.store.database().run_alone(
            lambda t: shown.extend(
                t.execute(f"show {limit}_timeout") for limit in ("lock", "statement")
            )
        )
    assert shown == [[("0",)]] * 2


async def test_the_owner_builds_after_another_user_has_added_the_view(postgres):
    name = postgres.fresh_name()
    dialect = Dialect("postgresql", "ck_", name)
    postgres.execute(
        f"""{script(dialect)} create role {name}; grant all on schema {name} to {name};
        alter table {name}.ck_state owner to {name}"""
    )
    await fill(f"{postgres.url()}&schema={name}")
    psql(postgres, f"set role {name};\n{index_script(dialect, STORED)}".encode())
    assert postgres.execute(
        f"select count(*) from pg_index where indrelid = '{name}.ck_state'::regclass"
    ) == [(3,)]


async def test_the_advice_after_the_restore_of_an_older_backup_works(store_url):
    await fill(store_url)
    async with node_with(store_url) as node:
        database = node.store.database()
        await database.transact(lambda t: t.execute("delete from ck_state"))
        with pytest.raises(StoreError) as refusal:
            async with node_with(store_url, "b", entities=[Unindexed]):
                pass
        statements = re.search("`(drop .*)`", str(refusal.value))[1].split("; ")
        await database.transact(lambda t: [t._execute(one, {}) for one in statements])
    await fill(store_url)
