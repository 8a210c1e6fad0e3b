"""A node refuses a database whose Alembic would drop the store."""

import sqlite3
from contextlib import closing

import psycopg
import pytest

from clusterkit.errors import ConfigError
from clusterkit.store.location import parse_location
from clusterkit.store.setup import risks
from clusterkit.store.setup.check import check
from tests.store.nodes import node_with

TABLE = "create table alembic_version (version_num text)"


@pytest.fixture
def install(tmp_path, monkeypatch):
    def alembic(version):
        (info := tmp_path / version / f"alembic-{version}.dist-info").mkdir(
            parents=True
        )
        (info / "METADATA").write_text(f"Name: alembic\nVersion: {version}\n")
        monkeypatch.syspath_prepend(info.parent)
        risks._alembic_version.cache_clear()

    yield alembic
    risks._alembic_version.cache_clear()


def run(path, sql):
    with closing(sqlite3.connect(path)) as connection:
        return connection.execute(sql).fetchall()


async def assert_refused(url):
    with pytest.raises(ConfigError, match=r"install alembic>=1\.18"):
        async with node_with(url):
            pass
    with pytest.raises(ConfigError, match=r"install alembic>=1\.18"):
        await check(parse_location(url), 60)


@pytest.mark.parametrize("version", ["1.9.4", "1.17.2"])
async def test_the_first_start_is_refused_and_leaves_no_table_to_drop(
    sqlite_url, install, version
):
    install(version)
    run(sqlite_url, TABLE)
    await assert_refused(sqlite_url)
    assert run(sqlite_url, "select name from sqlite_schema") == [("alembic_version",)]


async def test_a_renamed_table_of_versions_counts(sqlite_url, postgres, install):
    install("1.17.2")
    table = "create table revision (version_num VARCHAR(32) NOT NULL)"
    run(sqlite_url, table)
    await assert_refused(sqlite_url)
    postgres.execute(f"create database {(database := postgres.fresh_name())}")
    postgres.execute(table, database)
    await assert_refused(postgres.url(database))


@pytest.mark.parametrize("version", ["1.18.0", "2.0b1"])
async def test_a_later_alembic_is_welcome(sqlite_url, install, version):
    install(version)
    run(sqlite_url, TABLE)
    async with node_with(sqlite_url):
        assert (await check(parse_location(sqlite_url), 60))["warnings"] == []


async def test_a_store_that_came_first_works_until_alembic_arrives(sqlite_url, install):
    install("1.17.2")
    async with node_with(sqlite_url):
        [warning] = (await check(parse_location(sqlite_url), 60))["warnings"]
        assert "Alembic 1.17.2" in warning
    run(sqlite_url, TABLE)
    await assert_refused(sqlite_url)


async def test_on_postgresql_each_schema_of_the_database_counts(postgres, install):
    install("1.17.2")
    name = postgres.fresh_name()
    postgres.execute(f"create database {name}")
    url = postgres.url(name)
    apart = f"{url}{'&' if '?' in url else '?'}schema=apart"
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute("create schema apart")
        async with node_with(apart):
            pass
        connection.execute(TABLE)
    await assert_refused(url)
    await assert_refused(apart)
