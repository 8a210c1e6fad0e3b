"""The commands of "Migrate the store" work on PostgreSQL, also after a failed run."""

import os
import re
import shlex
import subprocess
import sys

import pytest
from psycopg.conninfo import conninfo_to_dict

from clusterkit.store.location import parse_location

from .checkouts import ROOT
from .pages import blocks

CLI = f'cluster-cli() {{ {shlex.quote(sys.executable)} -m clusterkit "$@"; }}'
INDEXES = (
    "select indisvalid from pg_index where indexrelid::regclass::text ~ 'task_line'"
)


@pytest.mark.parametrize(
    ("parameters", "prefix"),
    [
        ("schema=jobs&{}&prefix=my_", "jobs.my_"),
        ("{}", "ck_"),
    ],
    ids=["schema and prefix", "defaults"],
)
def test_a_run_after_a_lock_timeout_leaves_a_valid_index(
    postgres, tmp_path, parameters, prefix
):
    postgres.execute(f"create database {(database := postgres.fresh_name())}")
    url = postgres.url(database)

    def run(script, lock_timeout=0):
        query = parameters.format(f"options=-clock_timeout%3D{lock_timeout}")
        variables = {
            "STORE": f"{url}{'&' if '?' in url else '?'}{query}",
            "PATH": f"{postgres.programs}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
        }
        return subprocess.run(
            ["bash", "-e", "-c", f"{CLI}\n{script}"],
            cwd=tmp_path,
            env=os.environ | variables,
            capture_output=True,
            text=True,
            check=False,
        )

    tables = run('cluster-cli store sql "$STORE"').stdout
    postgres.execute(tables[: tables.index("-- For the metric of lines")], database)
    page = ROOT / "docs/how-to/upgrade.md"
    [commands] = [block.text for block in blocks(page) if "rebuild=" in block.text]
    commands = re.sub(r"(?m)^\$ ", "", commands)

    with postgres.connect(database) as writer, writer.transaction():
        writer.execute(f"lock table {prefix}task in row exclusive mode")
        failed = run(commands, lock_timeout=100)
    assert failed.returncode != 0
    assert "lock timeout" in failed.stderr
    assert postgres.execute(INDEXES, database) == [(False,)]

    repeated = run(commands)
    assert repeated.returncode == 0, repeated.stderr
    assert postgres.execute(INDEXES, database) == [(True,)]
    migration = f"select version from {prefix}state where key = 'migration'"
    assert postgres.execute(migration, database) == [(1,)]


@pytest.mark.parametrize(
    "scheme",
    [
        "postgresql",
        "postgres",
        "postgresql+asyncpg",
        "postgres+pg8000",
        "PostgreSQL+X_2",
    ],
)
@pytest.mark.parametrize(
    "query", ["", "?schema=jobs", "?prefix=my_&sslmode=require&password_function=a:b"]
)
def test_psql_gets_the_database_of_each_url_that_a_host_accepts(scheme, query):
    store = f"{scheme}://owner:a+b@localhost:5433/shop{query}"
    page = (ROOT / "docs/how-to/upgrade.md").read_text()
    [command] = re.findall(r"(?m)^\$ (url=.*)", page)
    url = subprocess.check_output(
        ["bash", "-e", "-c", f'{command}\nprintf %s "$url"'],
        env=os.environ | {"STORE": store},
        text=True,
    )
    assert conninfo_to_dict(url) == conninfo_to_dict(parse_location(store).target)
