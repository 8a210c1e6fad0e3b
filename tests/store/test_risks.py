"""A node logs the set-ups that lose or split its data."""

import shutil
from contextlib import suppress

import pytest
import trio

from clusterkit.errors import NotSaved
from clusterkit.store import risks
from clusterkit.store.check import check
from clusterkit.store.location import parse_location
from tests.durable.diaries import Diary
from tests.entities.carts import Cart
from tests.marks import few_seeds
from tests.store.nodes import node_with
from tests.store.postgres import find_programs, replicated


def logged(caplog, event):
    return [r.fields for r in caplog.records if getattr(r, "event", "") == event]


@pytest.mark.parametrize(
    ("version", "count"), [("1.9.4", 1), ("1.17.2", 1), ("1.18.0", 0), ("2.0b1", 0)]
)
async def test_an_alembic_without_plugins(
    sqlite_url, tmp_path, monkeypatch, caplog, version, count
):
    (info := tmp_path / f"alembic-{version}.dist-info").mkdir()
    (info / "METADATA").write_text(f"Name: alembic\nVersion: {version}\n")
    monkeypatch.syspath_prepend(tmp_path)
    async with node_with(sqlite_url):
        remedies = [line["remedy"] for line in logged(caplog, "alembic_too_old")]
    assert len(remedies) == count
    assert (await check(parse_location(sqlite_url), 60))["warnings"] == remedies


@pytest.mark.full
async def test_an_asynchronous_standby(postgres_server, monkeypatch, caplog):
    monkeypatch.setattr(risks, "CHECK_AGAIN", 0.02)
    with replicated(find_programs()) as (primary, _), trio.fail_after(60):
        url = primary.fresh_url()
        async with node_with(url) as node:
            assert not logged(caplog, "standby_asynchronous")
            database = node.store.database()
            last = database.answered_at
            await trio.sleep(0.1)
            assert database.answered_at == last  # an idle node asks nothing
            primary.set("synchronous_standby_names", "")
            while not logged(caplog, "standby_asynchronous"):
                await node.store.load("k", "a")
            async with node_with(url, "b"):
                assert len(logged(caplog, "standby_asynchronous")) == 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("replication", "name", "count"),
    [
        ("true", "walreceiver", 1),
        ("true", "pg_basebackup", 0),
        ("true", "pg_receivewal", 0),
        ("database", "Debezium Streaming", 0),
    ],
)
async def test_a_backup_or_a_logical_reader_is_no_standby(
    postgres_server, caplog, replication, name, count
):
    import psycopg

    server, senders = postgres_server, "select from pg_stat_replication"
    with psycopg.connect(server.url(), replication=replication, application_name=name):
        server.wait_for(senders)
        async with node_with(server.fresh_url()):
            assert len(logged(caplog, "standby_asynchronous")) == count
    server.wait_for(f"select where not exists ({senders})")


@pytest.mark.long
async def test_a_copy_of_a_file_is_another_store_and_a_link_is_not(tmp_path, caplog):
    first, link, copy = (tmp_path / name for name in ("a.db", "link.db", "copy.db"))
    async with node_with(str(first)):
        link.symlink_to(first)
    shutil.copy(first, copy)
    async with (
        node_with(str(first)) as a,
        node_with(str(link), "b", seeds=[a.address]),
        node_with(str(copy), "c", seeds=[a.address]),
    ):
        with trio.fail_after(60):
            while len(lines := logged(caplog, "store_differs")) < 3:
                await trio.sleep(0.01)
    assert {(line["store"], line["peer"] == "c") for line in lines} == {
        (str(first), True),
        (str(link), True),
        (str(copy), False),
    }


@pytest.mark.long
@pytest.mark.parametrize(
    ("cls", "handler", "event"),
    [
        (Diary, Diary.note, "entity_store_failed"),
        (Cart, Cart.buy, "entity_store_failed"),
        (Cart, Cart.add, "entity_lost"),
    ],
)
@few_seeds
async def test_nodes_that_share_a_store_and_never_meet(
    sim, caplog, cls, handler, event
):
    entities = {cls.__name__.lower(): cls}
    nodes = [await sim.start(name, store="db", entities=entities) for name in "ab"]
    caplog.clear()
    for node in 2 * nodes:
        with suppress(NotSaved):
            await node.ref(cls, cls.__name__.lower(), key="k").call(handler, "x")
    await trio.sleep(60)
    assert "missing from this cluster" in logged(caplog, event)[0]["remedy"]
