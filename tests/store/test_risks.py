"""A node logs the set-ups that lose or split its data."""

import shutil
import subprocess
from contextlib import suppress

import pytest
import trio

from clusterkit import Config
from clusterkit.errors import NotSaved
from clusterkit.store.location import parse_location
from clusterkit.store.setup import risks
from clusterkit.store.setup.check import check
from tests.durable.diaries import Diary
from tests.entities.carts import Cart
from tests.marks import few_seeds
from tests.store.nodes import node_with
from tests.store.postgres import Postgres, _template, find_programs, replicated


def logged(caplog, event):
    return [r.fields for r in caplog.records if getattr(r, "event", "") == event]


async def test_an_asynchronous_standby(postgres_server, monkeypatch, caplog):
    monkeypatch.setattr(risks, "CHECK_AGAIN", 0.02)
    with replicated(find_programs()) as (primary, _), trio.fail_after(60):
        url = primary.fresh_url()
        primary.set("synchronous_standby_names", "walreceiver")
        async with node_with(url) as node:
            assert not logged(caplog, "standby_asynchronous")
            database = node.store.database()
            last = None
            while database.answered_at != last:  # the start causes one more check
                last = database.answered_at
                await trio.sleep(0.1)
            await trio.sleep(0.1)
            assert database.answered_at == last  # an idle node asks nothing
            primary.set("synchronous_standby_names", "")
            while not logged(caplog, "standby_asynchronous"):
                await node.store.load("k", "a")
            async with node_with(url, "b"):
                assert len(logged(caplog, "standby_asynchronous")) == 2
            primary.set("synchronous_standby_names", "*")
            while len(lines := logged(caplog, "standby_asynchronous")) < 3:
                await node.store.load("k", "a")
            assert "with *" in lines[2]["remedy"]


STANDBY, REPORTS = ("db2", True), ("Reports", False)
WILDCARDS = ["*", '"*"', "ANY 1 (*)", "first 1(db2,*)", '1 ( "*" )', "db2, *"]


@pytest.mark.parametrize(
    ("names", "commit", "senders", "expected"),
    [
        *((names, "on", [STANDBY], ["with *"]) for names in WILDCARDS),
        ("", "on", [STANDBY], ["are asynchronous"]),
        ("", "local", [REPORTS], []),
        ("db2, reports", "on", [STANDBY, REPORTS], ["'Reports' confirms"]),
        ('ANY 1 ("REPORTS")', "on", [REPORTS], ["'Reports' confirms"]),
        ("ANY 2 (db2, reports)", "on", [STANDBY, REPORTS], []),
        ("db2", "local", [STANDBY], ["is local"]),
        ("db2", "remote_write", [STANDBY], ["is remote_write"]),
        ("db2", "off", [STANDBY], ["is off: no commit waits", "is off: a crash"]),
        ("db2", "remote_apply", [STANDBY, REPORTS], []),
        ("db3", "on", [STANDBY, REPORTS], ["no standby is connected"]),
        ("2 (db2, db3)", "on", [STANDBY], ["too few standbys"]),
        ('"a*, (""b"")"', "on", [('a*, ("b")', True)], []),
        ("anyone, first1", "on", [("anyone", True)], []),
        # As Patroni and Neon set it.
        ('"pg-1"', "on", [("pg-1", True), ("pg-2", True), REPORTS], []),
        ('ANY 1 ("pg-1","pg-2")', "on", [("pg-2", True)], []),
        ("*", "on", [], ["no standby is connected"]),
        ("walproposer", "on", [], []),
        ("walproposer", "on", [("walproposer", False)], []),
    ],
)
def test_the_settings_that_lose_or_stop_commits(names, commit, senders, expected):
    found = risks.ServerSettings(names, commit, "on", senders).warnings()
    assert len(found) == len(expected), found
    assert all(part in text for part, text in zip(expected, found, strict=True))


@pytest.fixture
def own_server(postgres):
    """A server with the user `app`, who has no special rights."""
    with Postgres(postgres.programs, template=_template(postgres.programs)) as server:
        server.execute("create user app; grant all on schema public to app")
        yield server


async def warnings_for(server, user):
    found = await check(parse_location(server.url(user=user)), 60)
    return [text for text in found["warnings"] if "fsync" not in text]


@pytest.mark.parametrize(("user", "name"), [("app", ""), ("postgres", "archive")])
async def test_an_archiver_that_is_named_as_a_standby(own_server, tmp_path, user, name):
    url = own_server.url() + f"&application_name={name}" * bool(name)
    command = [own_server.programs / "pg_receivewal", "--synchronous", "-d", url]
    with subprocess.Popen([*command, "-D", tmp_path]) as archiver:  # noqa: ASYNC220
        try:
            own_server.set("synchronous_standby_names", name or "pg_receivewal")
            own_server.wait_for(
                "select from pg_stat_replication where sync_state = 'sync'"
            )
            [warning] = await warnings_for(own_server, user)
        finally:
            archiver.kill()
    assert f"'{name or 'pg_receivewal'}' confirms commits" in warning


async def test_the_check_names_what_holds_an_old_snapshot(own_server, monkeypatch):
    async def holder(user="app"):
        for _ in range(20):
            server.execute("select txid_current()")
        found = await warnings_for(server, user)
        return "".join(text for text in found if "old snapshot" in text)

    server = own_server
    server.execute("alter system set max_prepared_transactions = 1")
    server.execute("alter system set hot_standby_feedback = on")
    server.execute("alter system set wal_receiver_status_interval = 1")
    server.restart()
    with server.connect() as report:
        report.execute("begin isolation level repeatable read; select 1")
        assert await holder() == await holder("postgres") == ""
        with monkeypatch.context() as patch:
            patch.setattr(risks, "OLD_SECONDS", 0)
            assert f"backend({report.info.backend_pid})" in await holder("postgres")
        monkeypatch.setattr(risks, "OLD_TRANSACTIONS", 20)
        assert f"backend({report.info.backend_pid})" in await holder()
        report.execute("commit; begin; create table t (); prepare transaction 'x'")
        assert "prepared transaction 'x'" in await holder()
        report.execute("rollback prepared 'x'")
    assert await holder() == ""
    with (
        Postgres(server.programs, primary=server) as standby,
        standby.connect() as long,
    ):
        long.execute("begin isolation level repeatable read; select 1")
        server.wait_for(
            "select from pg_stat_replication where backend_xmin is not null"
        )
        assert "hot_standby_feedback" in await holder()
        server.execute("select pg_create_physical_replication_slot('gone')")
        standby.set("primary_slot_name", "gone")
        server.wait_for("select from pg_replication_slots where xmin is not null")
    assert "slot 'gone'" in await holder()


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
    options = {"entities": {cls.__name__.lower(): cls}, "config": Config(roster=False)}
    nodes = [await sim.start(name, store="db", **options) for name in "ab"]
    caplog.clear()
    for node in 2 * nodes:
        with suppress(NotSaved):
            await node.ref(cls, cls.__name__.lower(), key="k").call(handler, "x")
    await trio.sleep(60)
    assert "missing from this cluster" in logged(caplog, event)[0]["remedy"]
