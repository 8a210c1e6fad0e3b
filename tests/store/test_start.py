"""What a node finds at its start: no tables, kept ones, newer ones, no rights."""

import datetime as dt
import shutil
import sys
from pathlib import Path

import pytest

from clusterkit.errors import ConfigError, StoreError, StoreReadOnly
from clusterkit.store.dialect import TABLES, Dialect
from clusterkit.store.setup.preparation import script
from tests.promises import Promise
from tests.store.nodes import node_with, together

KEPT = Path(__file__).parent / "format1"
"""Written by the first release with a store. Every later one has to read these files."""

VALUE = {"items": [("tea", 2)], "since": dt.date(2024, 2, 29), "raw": b"\0\xff"}


async def start(url):
    async with node_with(url) as node:
        return node.store.database().id


async def test_nodes_that_start_together_create_one_store(store_url):
    assert set(await together(*(start(store_url) for _ in range(6)))) == {
        await start(store_url)
    }


async def test_prefixes_and_schemas_keep_clusters_apart(postgres, sqlite_url):
    base = postgres.fresh_url()
    urls = [base, postgres.fresh_url(), f"{base}&schema=user", f"{base}&schema=ck_b"]
    for url in [*urls, sqlite_url, f"sqlite:///{sqlite_url}?prefix=b_"]:
        async with node_with(url) as node:
            await node.store.save("k", "a", 0, 1)
            await node.store.table("t").clear()


async def test_a_newer_format_is_refused(store_url):
    async with node_with(store_url) as node:
        await node.store.database().transact(
            lambda t: t.execute("update ck_format set version = 2")
        )
    with pytest.raises(StoreError, match=r"has format 2.*upgrade"):
        await start(store_url)


async def test_a_path_that_is_no_database_is_refused_and_left_alone(tmp_path):
    (tmp_path / "text").write_text("words " * 100)
    for name, text in {
        "text": "not a database",
        "a/b": "no folder",
        "": "not a file",
    }.items():
        with pytest.raises(StoreError, match=text):
            await start(tmp_path / name)
    assert (tmp_path / "text").read_text() == "words " * 100


async def test_a_user_needs_only_the_rights_to_the_rows(postgres):
    name = postgres.fresh_name()
    url = f"{postgres.url(user=name)}&schema={name}"
    tables = f"on all tables in schema {name} to {name}"
    for step in (
        f"create role {name} login",
        script(Dialect("postgresql", "ck_", name)),
        f"grant usage on schema {name} to {name}; grant select {tables}",
    ):
        postgres.execute(step)
        with pytest.raises(StoreReadOnly, match="store sql"):
            await start(url)
    postgres.execute(f"grant insert, update, delete {tables}")
    async with node_with(url) as node:
        await node.store.table("t").set("a", 1)


async def test_a_missing_driver_is_named(monkeypatch, tmp_path):
    monkeypatch.setitem(sys.modules, "clusterkit.store.postgres", None)
    with pytest.raises(ConfigError, match="pip install psycopg"):
        await start(f"postgresql:///app?host={tmp_path}&port=1")


async def use_kept(url):
    async with node_with(url) as node:
        store = node.store
        version, value = await store.load("cart", "ключ@example.com")
        assert value == VALUE
        assert await store.save("cart", "ключ@example.com", version, 1) > version
        items = [item async for item in store.table("kept").items()]
        assert items == [("hash", {"f": 1.5}), ("none", None), ("set", {1})]
        for table in TABLES:
            assert await store.database().read(f"select * from ck_{table}")


@Promise("old-data-opens")
async def test_a_kept_file_of_format_1_works(sqlite_url):
    await use_kept(shutil.copy(KEPT / "store.db", sqlite_url))


@Promise("old-data-opens")
async def test_a_kept_dump_of_format_1_works(postgres):
    postgres.execute("drop schema if exists kept cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await use_kept(f"{postgres.url()}&schema=kept")


def test_the_reference_page_has_the_tables():
    page = Path(__file__).parents[2] / "docs" / "internals" / "store.sql"
    assert script(Dialect("postgresql", "ck_")) in page.read_text(encoding="utf-8")


async def test_sqlite_finds_a_key_without_reading_the_values_of_others(sqlite_url):
    async with node_with(sqlite_url) as node:
        [(*_, plan)] = await node.store.database().read(
            "explain query plan select value from ck_state where kind = '' and key = ''"
        )
    assert "USING INDEX" in plan  # not the table itself, as it would be without rowid
