"""Stored arguments in real stores: ours, and those that 0.6.0 has left.

`python -m tests.durable.changes.test_kept_arguments FOLDER` writes files for a new format.
Those in `format1` are from 0.6.0, which has stored no names. Those in `names_format1` are from
0.11.0, which has stored names without a mark. So both take a new name for a rename.
"""

import re
import shutil
import sqlite3
import sys
from contextlib import closing
from functools import partial
from pathlib import Path

import psycopg
import pytest
import trio

from clusterkit import blocking
from tests.durable.changes.shops import (
    FIRST,
    SWAPPED,
    Release,
    bookings,
)
from tests.durable.kept_stores import main, until_rows
from tests.promises import Promise
from tests.store.nodes import node_with

KEPT = [Path(__file__).parent / name for name in ("format1", "names_format1")]
SCHEMA = "kept_arguments"
OPEN = "select 1 from ck_task union all select 1 from ck_post"


def insert(url, cls, key, handler, *args):
    address, *option = re.split(r"&(schema|prefix)=", url)
    connect = psycopg.connect if url.startswith("postgres") else sqlite3.connect
    with closing(connect(address)) as db:
        blocking.using(db, **dict([option] if option else [])).entity(cls, key).post(
            handler, *args
        )
        db.commit()


async def write(url):
    old = Release(FIRST)
    async with node_with(url, entities=[old.shop]) as node:
        await old.leave_work(node, partial(trio.to_thread.run_sync, insert, url))
        for count, rows in (
            (4, "ck_post"),
            (7, "ck_task where state = 'parked' and key not like 'failing%'"),
            (1, f"ck_answer where expires = {2**62 - 1}"),
        ):
            await until_rows(node, count, f"select 1 from {rows}")


async def finish(url, release):
    async with node_with(url, entities=release.classes) as node:
        await release.open_all(node)
        await until_rows(node, 0, OPEN)
    return sorted(release.booked)


@Promise("arguments-keep-parameters")
async def test_each_kind_of_work_gets_its_arguments_after_a_swap(store_url):
    await write(store_url)
    assert await finish(store_url, Release(SWAPPED)) == bookings()


LATER = "customer: int, amount: int, fee: int = 0, *, note: str = ''"


@Promise("old-data-opens")
@pytest.mark.parametrize("kept", KEPT, ids=lambda path: path.name)
async def test_a_kept_file_works(sqlite_url, kept):
    shutil.copy(kept / "store.db", sqlite_url)
    assert await finish(sqlite_url, Release(LATER)) == bookings()


@Promise("old-data-opens")
@pytest.mark.parametrize("kept", KEPT, ids=lambda path: path.name)
async def test_a_kept_dump_works(postgres, kept):
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute((kept / "postgres.sql").read_text(encoding="utf-8"))
    url = f"{postgres.url()}&schema={SCHEMA}"
    assert await finish(url, Release(LATER)) == bookings()


if __name__ == "__main__":
    main(sys.argv[1], write, SCHEMA)
