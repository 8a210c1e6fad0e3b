"""How a store gets the tables of durable entities, and keeps them through a backup."""

import re
import subprocess

import pytest

from clusterkit.durable.answers.statements import ANSWERED
from clusterkit.errors import StoreError, StoreReadOnly
from clusterkit.store.dialect import (
    DURABLE_TABLES,
    INTENT_TABLES,
    LIMIT_TABLES,
    LOG_TABLES,
    OUTCOME_TABLES,
    PAUSE_TABLES,
    TABLES,
    TASK_TABLES,
    Dialect,
)
from clusterkit.store.location import parse_location
from clusterkit.store.setup.check import check
from clusterkit.store.setup.preparation import script
from tests.durable.tables import LATER, LOGGED, commit, opened
from tests.promises import Promise
from tests.store.backups import documented_pattern
from tests.store.nodes import node_with, together


async def start(url, *statements):
    async with opened(url) as (tables, database):
        await commit(
            tables, "a", b"v", {LOGGED: [(b"",)], ANSWERED: [("c", LATER, b"")]}
        )
        for statement in statements:
            await database.transact(lambda t, text=statement: t.execute(text))


async def checked(url):
    found = await check(parse_location(url), 30)
    return found["durable"], [text for text in found["warnings"] if "durable" in text]


@Promise("old-data-opens")
@Promise("neighbouring-releases-cooperate")
async def test_only_hosts_add_the_tables_and_the_format_stays(store_url):
    async def host():
        async with opened(store_url):
            pass

    async with node_with(store_url) as node:
        assert [await checked(store_url) for _ in range(2)] == [(None, [])] * 2
        assert await together(*(host() for _ in range(4))) == [None] * 4
        assert await checked(store_url) == (1, [])
        assert await node.store.database().read("select version from ck_format") == [
            (1,)
        ]


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ("update ck_state set version = 2 where kind = '_format'", "format 2.*upgrade"),
        ("delete from ck_state where kind = '_format'", "backup.*store sql"),
        ("drop table ck_post", "backup.*store sql"),
    ],
)
async def test_newer_or_incomplete_tables_stop_only_hosts(store_url, change, text):
    await start(store_url, change)
    with pytest.raises(StoreError, match=text):
        await start(store_url)
    _, [warning] = await checked(store_url)
    assert re.search(text, warning)


async def test_an_administrator_adds_the_tables_for_a_user_without_the_right(postgres):
    name = postgres.fresh_name()
    url = f"{postgres.url(user=name)}&schema={name}&prefix=p_"
    grant = (
        f"grant select, insert, update, delete on all tables in schema {name} to {name}"
    )
    async with node_with(f"{postgres.url()}&schema={name}&prefix=p_"):
        postgres.execute(f"create role {name} login")
        postgres.execute(f"grant usage on schema {name} to {name}; {grant}")
    _, second_part, *_ = script(Dialect("postgresql", "p_", name)).split("\n\n")
    for text, remedy in {
        "p_answer and p_post.*may not create.*second part of.*store sql": second_part,
        "permission denied for table p_answer.*store sql": grant,
    }.items():
        with pytest.raises(StoreReadOnly, match=text):
            await start(url)
        postgres.execute(remedy)
    await start(url)


async def test_the_documented_backup_has_all_tables(postgres):
    pattern = documented_pattern()
    assert re.findall(r"ck_(\w+)", pattern) == [
        *TABLES,
        *DURABLE_TABLES,
        *TASK_TABLES,
        *LOG_TABLES,
        *INTENT_TABLES,
        *OUTCOME_TABLES,
        *LIMIT_TABLES,
        *PAUSE_TABLES,
    ]

    def run(program, *arguments, **options):
        command = [postgres.programs / program, *arguments, postgres.url()]
        return subprocess.run(
            command, check=True, capture_output=True, **options
        ).stdout

    name = postgres.fresh_name()
    url = f"{postgres.url()}&schema={name}"
    await start(url)
    backup = run("pg_dump", "--clean", "--if-exists", "--table", name + pattern)
    await start(url)
    run("psql", "--single-transaction", "--set", "ON_ERROR_STOP=1", input=backup)
    await start(url)
    assert postgres.execute(f"select id from {name}.ck_post order by 1") == [(1,), (2,)]
