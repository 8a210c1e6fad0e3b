"""The commands and settings of the section on production work on real servers."""

import configparser
import os
import re
import shutil
import stat
import subprocess
import sys
from pathlib import Path
from urllib.parse import quote

import pytest
import trio

from clusterkit.errors import Stale
from tests.integration.guide_pages import replaced
from tests.store.nodes import node_with
from tests.store.pgbouncer import PgBouncer
from tests.store.postgres import PORT, Postgres, replicated

from .checkouts import ROOT
from .pages import FENCE

PAGE = (ROOT / "docs/how-to/store.md").read_text(encoding="utf-8")
SECTION = PAGE.partition("\n## Production\n")[2].partition("\n## ")[0]
BLOCKS = [found[4] for found in FENCE.finditer(SECTION)]
# A new block on the page fails here, until a test runs it.
SYNCHRONOUS, CHECK, PROMOTE, UNDO, POOLER, *BACKUPS = BLOCKS
PG_BACKUP, PG_RESTORE, BACKUP, RESTORE = BACKUPS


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


@pytest.mark.long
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


@pytest.mark.long
async def test_a_node_goes_on_after_the_failover(postgres, tmp_path):
    with Postgres(postgres.programs) as db1:
        db1.execute("create user app")
        db1.execute("create database app owner app")
        with (db1.data / "postgresql.conf").open("a") as file:
            file.write(SYNCHRONOUS)
        db1.restart()
        alone = CHECK.replace("db1,db2", quote(str(db1.folder), safe=""))
        assert "no standby is connected" in await run(alone, tmp_path, db1)
        with Postgres(postgres.programs, primary=db1) as db2:
            while db1.execute("select sync_state from pg_stat_replication") != [
                ("sync",)
            ]:
                await trio.sleep(0.02)
            hosts = (f"{quote(str(db.folder), safe='')}:{PORT}" for db in (db1, db2))
            check = CHECK.replace("db1,db2", ",".join(hosts))
            assert "standby_names" not in await run(check, tmp_path, db1)
            async with node_with(check.split()[-1]) as node:
                await node.store.table("t").add("a", 1)
                db1.stop()
                await run(PROMOTE.replace("db2", str(db2.folder)), tmp_path, db2)
                await node.store.table("t").add("a", 2)
                assert await node.store.table("t").get("a") == {1, 2}
            with Postgres(postgres.programs, primary=db2) as rebuilt:
                undo = UNDO.replace("db1", str(rebuilt.folder))
                await run(undo.replace("db2", str(db2.folder)), tmp_path, db2)
                for server in (rebuilt, db2):
                    setting = "current_setting('synchronous_standby_names')"
                    server.wait_for(f"select where {setting} = '*'")


@pytest.mark.full_cases
@pytest.mark.long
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


@pytest.mark.long
async def test_nodes_work_behind_the_pooler(postgres, pgbouncer_program):
    parser = configparser.ConfigParser()
    parser.read_string(POOLER)
    settings = dict(parser["pgbouncer"])
    with PgBouncer(pgbouncer_program, postgres, **settings) as pooler:
        in_use = {row["key"]: row["value"] for row in pooler.admin("show config")}
        assert settings.items() <= in_use.items()
        await put(url := pooler.fresh_url(), "pooled")
        assert await get(url) == "pooled"
