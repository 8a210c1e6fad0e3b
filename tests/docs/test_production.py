"""The commands and settings for backups, failovers and PgBouncer work on real servers."""

import configparser
import os
import re
import shutil
import signal
import stat
import subprocess
import sys
from contextlib import ExitStack
from operator import ge
from pathlib import Path
from urllib.parse import quote

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit import DurableEntity, call, create_client
from clusterkit.errors import ClusterError, Stale
from tests.integration.guide_pages import replaced
from tests.store.nodes import node_with
from tests.store.pgbouncer import PgBouncer
from tests.store.postgres import PORT, Postgres, _template, replicated
from tests.waiting import until

from .checkouts import ROOT
from .pages import FENCE

STORE = (ROOT / "docs/how-to/store.md").read_text(encoding="utf-8")
SECTION = STORE.partition("\n### Connections and PgBouncer\n")[2].partition("\n#")[0]
(POOLER,) = (found[4] for found in FENCE.finditer(SECTION))
PAGE = (ROOT / "docs/how-to/backups.md").read_text(encoding="utf-8")
BLOCKS = [found[4] for found in FENCE.finditer(PAGE)]
# A new block on the page fails here, until a test runs it.
# The last has only commands, which `test_commands.py` parses.
SYNCHRONOUS, CHECK, PG_BACKUP, PG_RESTORE, BACKUP, RESTORE, _ = BLOCKS


async def run(block, folder, server=None):
    """Run a block in a shell with the usual umask; return what it prints."""
    path, environment = [Path(sys.executable).parent, os.environ["PATH"]], {}
    if server is not None:
        path.insert(0, server.programs)
        environment = {"PGHOST": server.folder, "PGPORT": PORT, "PGUSER": "postgres"}
    environment |= {"HOME": folder, "PATH": os.pathsep.join(map(str, path))}
    done = await trio.run_process(
        ["sh", "-ec", re.sub(r"^\$ ", "", block, flags=re.MULTILINE)],
        env={name: str(value) for name, value in environment.items()},
        cwd=folder,
        umask=0o022,
        capture_stdout=True,
        stderr=subprocess.STDOUT,
    )
    return done.stdout.decode()


async def put(url, value):
    """Save a value under a lock; return its version and the fencing token."""
    async with node_with(url) as node, node.lock("x") as grant:
        version, _ = await node.store.load("k", "a")
        return await node.store.save("k", "a", version, value), grant.token


async def get(url):
    async with node_with(url) as node:
        return (await node.store.load("k", "a"))[1]


async def check_restored(url, lost):
    """The old value is back, and nothing that was handed out since is valid again."""
    assert await get(url) == "backed up"
    version, token = await put(url, "newest")
    assert version > lost[0]
    assert token > lost[1]
    async with node_with(url) as node:
        with pytest.raises(Stale):
            await node.store.save("k", "a", lost[0], "from before the restore")


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


@pytest.mark.parametrize(
    ("written", "saved", "other"),
    [
        ({}, ["", "&schema=shop"], "&prefix=shop_"),
        (
            {'"*.': '"shop.', "///app": "///app?prefix=shop_"},
            ["&schema=shop&prefix=shop_"],
            "&prefix=shop_",
        ),
    ],
    ids=["as it is", "one schema and prefix"],
)
async def test_postgres_is_restored(postgres, tmp_path, written, saved, other):
    name = postgres.fresh_name()
    postgres.execute(f"create database {name}")
    postgres.execute("create schema shop; create table shop.shop_orders ()", name)
    backup = replaced(PG_BACKUP, written).replace(" app\n", f" {name}\n")
    restore = PG_RESTORE.replace(" app\n", f" {name}\n")
    *urls, other = [postgres.url(name) + query for query in (*saved, other)]
    for url in (*urls, other):
        await put(url, "backed up")
    async with node_with(urls[0]):
        await run(backup, tmp_path, postgres)
    file = tmp_path / "backup.sql"
    assert mode(file) == 0o600
    whole = file.read_text()
    assert "shop_orders" not in whole
    lost = {url: await put(url, "later") for url in (*urls, other)}

    file.write_text(f"{whole}select 1 / 0;")
    with pytest.raises(subprocess.CalledProcessError):
        await run(restore, tmp_path, postgres)
    assert await get(urls[0]) == "later"

    file.write_text(whole)
    await run(restore, tmp_path, postgres)
    for url in urls:
        await check_restored(url, lost[url])
    assert await get(other) == "later"

    postgres.execute(f"drop database {name} with (force)")
    postgres.execute(f"create database {name}")
    postgres.execute("create schema shop", name)
    await run(restore, tmp_path, postgres)
    assert [await get(url) for url in urls] == ["backed up"] * len(urls)


@pytest.mark.skipif(
    not shutil.which("sqlite3") and not os.environ.get("CI"),
    reason="apt-get install sqlite3",
)
async def test_sqlite_is_restored(tmp_path):
    file, log = tmp_path / "app.db", tmp_path / "app.db-wal"
    urls = [file, f"sqlite:///{file}?prefix=shop_"]
    async with node_with(file):  # it keeps the saves in the log
        for value in ("first", "backed up"):
            for url in urls:
                await put(url, value)
            await run(BACKUP, tmp_path)
        lost = [await put(url, "later") for url in urls]
        left_by_a_crash = log.read_bytes()
    log.write_bytes(left_by_a_crash)
    await run(RESTORE, tmp_path)
    assert mode(file) == mode(tmp_path / "backup.db") == 0o600
    for url, handed_out in zip(urls, lost, strict=True):
        await check_restored(url, handed_out)

    file.unlink()
    with pytest.raises(subprocess.CalledProcessError):
        await run(BACKUP, tmp_path)
    await run(RESTORE, tmp_path)
    assert await get(file) == "backed up"


class Till(DurableEntity[int], kind="production_till"):
    @call
    def add(self) -> int:
        self.state += 1
        return self.state


def configure(server, name):
    with (server.data / "postgresql.conf").open("a") as file:
        file.write(replaced(SYNCHRONOUS, {"= 'db1'": f"= '{name}'"}))
    server.restart()


def fail_over(standbys):
    """Promote the standby that has the most of the log, as a manager does."""
    for standby in standbys:
        standby.start()
        standby.wait_for(
            "select from pg_stat_activity where backend_type = 'startup' "
            "and wait_event = 'RecoveryRetrieveRetryInterval'"
        )
    position = "select pg_last_wal_replay_lsn() - '0/0'"
    other, best = sorted(standbys, key=lambda standby: standby.execute(position))
    best.promote()
    other.stop()
    other.follow(best)


@pytest.fixture
def servers(postgres):
    """Three servers as the page sets them up, and a logical subscriber of the first."""
    with ExitStack() as stack:

        def new(**options):
            return stack.enter_context(Postgres(postgres.programs, **options))

        db1, reports = (new(template=_template(postgres.programs)) for _ in range(2))
        db1.execute("create user app")
        db1.execute("create database app owner app")
        db1.execute("alter system set wal_level = logical")
        db1.restart()
        db1.execute("create publication sales")
        reports.execute(
            f"create subscription reports connection '{db1.url()}' publication sales"
        )
        three = db1, new(primary=db1), new(primary=db1)
        for number, server in enumerate(three, 1):
            configure(server, f"db{number}")
        db1.wait_for("select from pg_stat_replication having count(flush_lsn) = 3")
        yield three


async def test_a_failover_under_load_loses_no_answered_call(servers, tmp_path, caplog):
    db1, db2, db3 = servers
    hosts = (f"{quote(str(db.folder), safe='')}:{PORT}" for db in servers)
    check = replaced(CHECK, {"db1,db2,db3": ",".join(hosts)})
    assert "standby" not in await run(check, tmp_path, db1)
    answers, failures = [[] for _ in range(8)], []

    async def sell(till, totals):
        while True:
            try:
                totals.append(await till.within(1).call(Till.add))
            except ClusterError as error:
                failures.append(error)

    def more_answers():
        goals = [len(totals) + 10 for totals in answers]
        return lambda: all(map(ge, map(len, answers), goals))

    async with (
        node_with(url := check.split()[-1], entities=[Till], timeout=4.5) as host,
        create_client("web", nodes=[host.address], cookie="test") as client,
        trio.open_nursery() as load,
    ):
        for key, totals in enumerate(answers):
            load.start_soon(sell, client.entity(Till, key), totals)
        await until(more_answers())
        await run_sync(db2.stop)
        await until(more_answers())
        await run_sync(db3.stop)  # the subscriber must not take its place
        failures.clear()
        awaited = "select from pg_stat_replication where sync_state <> 'async'"
        await until(lambda: not db1.execute(awaited), 10)
        await until(lambda: failures)
        assert "standby_asynchronous" not in caplog.text

        await run_sync(db1.stop, signal.SIGQUIT)
        await run_sync(fail_over, [db2, db3])
        await until(more_answers())
        load.cancel_scope.cancel()
    # A total that came twice would show that its commit was lost.
    assert all(totals == sorted({*totals}) for totals in answers)
    async with node_with(url, entities=[Till]) as host:
        for key, totals in enumerate(answers):
            assert await host.entity(Till, key).call(Till.add) > totals[-1]


@pytest.mark.parametrize("poolers", ["one for each server", "only one"])
async def test_a_failover_behind_poolers(postgres, pgbouncer_program, poolers):
    with (
        replicated(postgres.programs) as (db1, db2),
        PgBouncer(pgbouncer_program, db1) as first,
        PgBouncer(pgbouncer_program, db2) as second,
    ):
        url = first.url()
        if poolers != "only one":
            url = url.replace(str(first.folder), f"{first.folder},{second.folder}")
        async with node_with(url) as node:
            await node.store.table("t").add("a", 1)
            db1.stop()
            db2.promote()
            if poolers == "only one":
                first.lead_to(db2)
            await node.store.table("t").add("a", 2)
            assert await node.store.table("t").get("a") == {1, 2}


async def test_nodes_work_behind_the_pooler(postgres, pgbouncer_program):
    parser = configparser.ConfigParser()
    parser.read_string(POOLER)
    settings = dict(parser["pgbouncer"])
    with PgBouncer(pgbouncer_program, postgres, **settings) as pooler:
        in_use = {row["key"]: row["value"] for row in pooler.admin("show config")}
        assert settings.items() <= in_use.items()
        await put(url := pooler.fresh_url(), "pooled")
        assert await get(url) == "pooled"
