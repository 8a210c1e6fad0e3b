"""Seconds for a page of `reminders`, `jobs` and `locks` in a large store.

    python -m tests.bench.listings [--rows 1000000] [--sqlite]

The store has that many reminders of one kind, finished jobs and held locks. Each figure is
the best of three requests of a tool, for 100 rows from the middle.
"""

import argparse
import tempfile
import time
from dataclasses import asdict
from functools import partial

import trio

from clusterkit import create_cluster
from clusterkit.cli.client import Destination, open_client
from clusterkit.cli.parsing.parser import parse_line
from clusterkit.locks.jobs.progress import JobProgress
from clusterkit.names import Address
from tests.store.postgres import Postgres, find_programs

NAMES = """with recursive numbers (n) as (
  select 1 union all select n + 1 from numbers where n < :rows),
names (name) as (select cast(n as text) from numbers)"""
FILL = (
    "insert into ck_reminder select 'trial', name, 'end', :far, 0, 0, :far from names",
    "insert into ck_state select '_once', name, 1, 0, :progress from names",
    "insert into ck_lock select 'lock/' || name, 1, 1 from names",
    "insert into ck_claim select 'lock/' || name, 1, 'w a', 1, :far, {now} + :far from names",
)
LINES = (
    "reminders --after trial/5/end",
    "reminders --of trial/5",
    "reminders --failed",
    "jobs --after 5",
    "locks --after lock/5",
)


def fill(rows, progress, transaction):
    for statement in FILL:
        transaction.execute(
            f"{NAMES} {statement}", rows=rows, far=10**15, progress=progress
        )


async def measure(engine, url, rows):
    async with create_cluster("a", port=0, cookie="bench", store=url) as node:
        progress = node.store.encode(asdict(JobProgress(1, attempt=1, ended=1)))
        work = partial(fill, rows, progress)
        await node.store.database().transact(work, timeout=600)
        to = Destination(address=Address(node.host, node.port), cookies=(b"bench",))
        async with open_client(to) as client:

            async def timed(line):
                request, began = parse_line(line.split()), time.perf_counter()
                result = await client.ask(request.command, request.values, 5.0)
                return time.perf_counter() - began, result

            for line in LINES:
                seconds = min([(await timed(line))[0] for _ in range(3)])
                print(f"{engine} | {line} | {seconds * 1000:.0f} ms")
            seconds, result = await timed("reminders drop --of trial")
            print(
                f"{engine} | reminders drop | {result['dropped'] / seconds:,.0f} a second"
            )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--sqlite", action="store_true", help="leave out PostgreSQL")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        trio.run(measure, "SQLite", f"{folder}/bench.db", options.rows)
    if not options.sqlite:
        programs = find_programs()
        if programs is None:
            raise SystemExit("PostgreSQL is not installed: apt-get install postgresql")
        with Postgres(programs, fsync=True) as server:
            trio.run(measure, "PostgreSQL", server.url(), options.rows)


if __name__ == "__main__":
    main()
