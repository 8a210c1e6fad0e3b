"""Stored arguments in real stores: those that 0.6.0 has left, and ours on a host of 0.6.0.

`python -m tests.durable.changes.test_kept_arguments FOLDER` writes files for a new format.
Those in `format1` are from 0.6.0, which has stored no names.
"""

import re
import shutil
import sqlite3
import sys
from contextlib import closing
from functools import partial
from pathlib import Path

import psycopg
import trio

from clusterkit import blocking
from tests.durable.changes import shops
from tests.durable.changes.shops import (
    CENTS,
    CUSTOMER,
    FIRST,
    SWAPPED,
    WORK,
    Release,
    bookings,
)
from tests.durable.hosts import Hosts, until_hosted_by
from tests.durable.kept_stores import main, until_rows
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import until

KEPT = Path(__file__).parent / "format1"
SCHEMA = "kept_arguments"
OPEN = "select 1 from ck_task union all select 1 from ck_post"


ON_OLD_HOST = """
from shops import FIRST, Release

def book(*entry):
    with open("booked", "a") as file:
        print(*entry, file=file)

Shop, Depot = Release(FIRST, book=book).classes
"""


def insert(url, cls, key, handler, *args):
    address, *option = re.split(r"&(schema|prefix)=", url)
    connect = psycopg.connect if url.startswith("postgres") else sqlite3.connect
    with closing(connect(address)) as db:
        blocking.using(db, **dict([option] if option else [])).entity(cls, key).post(
            handler, *args
        )
        db.commit()


async def write(url, groups=("",)):
    old = Release(FIRST)
    async with node_with(url, entities=[old.shop]) as node:
        for group in groups:
            await old.leave_work(
                node, partial(trio.to_thread.run_sync, insert, url), group
            )
        for count, rows in (
            (4, "ck_post"),
            (7, "ck_task where state = 'parked' and key not like 'failing%'"),
            (1, f"ck_answer where expires = {2**62 - 1}"),
        ):
            await until_rows(node, count * len(groups), f"select 1 from {rows}")


async def finish(url, release, group=""):
    async with node_with(url, entities=release.classes) as node:
        await release.open_all(node, group)
        await until_rows(node, 0, OPEN)
    return sorted(release.booked)


@Promise("arguments-keep-parameters")
async def test_each_kind_of_work_gets_its_arguments_after_a_swap(store_url):
    await write(store_url)
    assert await finish(store_url, Release(SWAPPED)) == bookings()


LATER = "customer: int, amount: int, fee: int = 0, *, note: str = ''"


@Promise("old-data-opens")
async def test_a_kept_file_works(sqlite_url):
    shutil.copy(KEPT / "store.db", sqlite_url)
    assert await finish(sqlite_url, Release(LATER)) == bookings()


@Promise("old-data-opens")
async def test_a_kept_dump_works(postgres):
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    url = f"{postgres.url()}&schema={SCHEMA}"
    assert await finish(url, Release(LATER)) == bookings()


@Promise("neighbouring-releases-cooperate")
async def test_the_release_without_names_runs_our_rows_and_keeps_the_names(
    tmp_path, postgres_url, release_without_names
):
    def booked():
        lines = map(str.split, (tmp_path / "booked").read_text().splitlines())
        return sorted(
            (key, int(customer), int(cents)) for key, customer, cents in lines
        )

    await write(postgres_url, groups="12")
    shutil.copy(shops.__file__, tmp_path)
    (tmp_path / "old.py").write_text(ON_OLD_HOST)
    (tmp_path / "booked").touch()
    old = Release(FIRST)
    with Hosts(tmp_path, postgres_url) as hosts:
        await hosts.start("one", "old:Shop", "old:Depot", package=release_without_names)
        async with hosts.client() as client:
            await until_hosted_by(client, "depot", ["turn1"], ["one"])
            line = client.entity(old.shop, "line2")  # this rewrites the end of its head
            await line.post(old.shop.pay, customer=CUSTOMER, cents=CENTS)
            await old.open_all(client, "1")
            await until(lambda: len(booked()) == len(bookings()))
        await hosts.end("one")
    assert booked() == bookings(group="1")

    new = await finish(postgres_url, Release(SWAPPED), "2")
    ours = {*WORK} - {"start"}  # 0.6.0 has made the record of that child, without names
    assert [entry for entry in new if entry[0] != "start2"] == sorted(
        [*bookings(ours, "2"), ("line2", CUSTOMER, CENTS)]
    )


if __name__ == "__main__":
    main(sys.argv[1], write, SCHEMA)
