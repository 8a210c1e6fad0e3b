"""`cluster-cli store`, and the store in `run` and `config`."""

import sqlite3
from contextlib import closing

import pytest

from tests.store.faults import limited_url


@pytest.fixture
def unreachable(home, monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_CONFIG_STORE_TIMEOUT", "0.05")
    return f"postgresql://me:hunter2@/app?host={home}&port=1&password=hunter2"


async def test_the_printed_sql_makes_a_store_and_check_makes_none(
    cli, store_url, request
):
    assert (await cli("store", "check", store_url)).data["id"] is None
    sql = (await cli("store", "sql", "--store", store_url)).out
    assert "create table if not exists" not in sql.split("\n\n")[0]
    sql += "\n" + sql.split("\n\n")[1]  # the second part skips what exists
    if is_server := store_url.startswith("postgresql"):
        request.getfixturevalue("postgres").execute(sql)
    else:
        with closing(sqlite3.connect(store_url)) as connection:
            connection.executescript(sql)
    found = (await cli("store", "check", store_url)).data
    assert (found["format"], len(found["id"]), found["durable"]) == (1, 32, 1)
    assert found["migration"] == (1 if is_server else 0)
    assert ("fsync is off" in str(found["warnings"])) == is_server


@pytest.mark.parametrize(
    ("words", "status"),
    [
        # The documented unit restarts after all but 2.
        ("run a -p 0 --store", 3),
        ("store check", 3),
        ("config show --store", 0),
        ("run a --stor", 2),
        ("run", 2),
        ("store", 2),
        ("config check", 2),
        ("config show", 2),
    ],
)
async def test_no_command_prints_the_password(cli, unreachable, words, status):
    ran = await cli(*words.split(), unreachable)
    assert ran.status == status, ran
    assert (
        "unknown option --stor;" if "--stor" in words.split() else "postgresql://me"
    ) in ran.out
    assert "hunter2" not in ran.out + ran.err


async def test_config_check_neither_connects_nor_creates(cli, home, unreachable):
    for store, status in {
        "app.db": 0,
        unreachable: 0,
        "a/b.db": 1,
        "mysql://a": 2,
    }.items():
        (home / "node.toml").write_text(f'name = "a"\nstore = "{store}"')
        ran = await cli("config", "check", str(home / "node.toml"))
        assert ran.status == status, ran
    assert not (home / "app.db").exists()


async def test_check_says_how_many_nodes_fit(cli, postgres, pgbouncer, sqlite_url):
    async def connections(url):
        return (await cli("store", "check", url)).data["connections"]

    per_node = {"idle": 1, "busy": 9}
    assert await connections(postgres.fresh_url()) == {
        "pooler": False,
        "limit": 97,
        "per_node": per_node,
        "nodes": {"idle": 97, "busy": 10},
    }
    assert await connections(pgbouncer.fresh_url()) == {
        "pooler": True,
        "limit": 97,
        "per_node": per_node,
        "nodes": None,
    }
    limited = await connections(limited_url(postgres, 20))
    assert (limited["limit"], limited["nodes"]) == (20, {"idle": 20, "busy": 2})
    assert await connections(sqlite_url) is None
