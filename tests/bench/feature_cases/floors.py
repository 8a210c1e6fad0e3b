"""Plain programs that do the core of a feature's job, without clusterkit."""

import asyncio
import itertools
import json
import sqlite3
import subprocess
import sys
from functools import partial

from .harness import case, rows

floor = partial(case, on=())


@floor("json.loads")
async def loads(bench, size):
    await bench.time(json.loads, json.dumps(rows(size)))


@floor("json.both")
async def dumps_and_loads(bench, size):
    value = rows(size)
    await bench.time(lambda: json.loads(json.dumps(value)))


@floor("asyncio.queue")
async def queue(bench, size):
    items = asyncio.Queue(100)

    async def repeat(function):
        for _ in range(1000):
            await function()

    put = partial(items.put, 7)
    await bench.time(lambda: asyncio.gather(repeat(put), repeat(items.get)), per=1000)


def database_of(bench, count):
    database = sqlite3.connect(bench.folder / "floor.db", isolation_level=None)
    database.executescript(
        "pragma journal_mode = wal; pragma synchronous = full;"
        "create table data (key integer primary key, value text); begin"
    )
    values = enumerate(map(json.dumps, rows(count)))
    database.executemany("insert into data values (?, ?)", values)
    database.execute("commit")
    return database


@floor("sqlite.write")
async def write(bench, size):
    database, value, changes = database_of(bench, 1), rows(size), itertools.count()
    update = partial(database.execute, "update data set value = ? where key = 0")
    await bench.time(lambda: update([json.dumps([next(changes), value])]))


@floor("sqlite.commit")
async def commit(bench, size):
    await write(bench, 1)


@floor("sqlite.row")
async def read_row(bench, size):
    select = partial(database_of(bench, size).execute, "select value from data")
    await bench.time(lambda: [json.loads(value) for (value,) in select()], per=size)


async def time_program(bench, source):
    run = partial(subprocess.run, [sys.executable, "-c", source], check=True)
    await bench.time(run, rounds=2)


@floor("import.trio")
async def import_trio(bench, size):
    await time_program(bench, "import trio")
