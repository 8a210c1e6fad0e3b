"""What parked tasks cost a host on PostgreSQL, and the WAL of a step that is not yet removed.

    python -m tests.bench.parked [--tasks 100000] [--seconds 35]

One task stores three steps and is parked. SQL copies its rows, with alarms that are 12 to 24
hours away. A host then starts in a new process and idles, beside one on an empty store.
"""

import argparse
import asyncio  # noqa: TID251
import re
import subprocess
import sys
from pathlib import Path
from time import process_time

import psycopg

from clusterkit import Config, TaskRun, aio, call, task
from clusterkit.store.database import Database
from tests.bench.steps import COUNTERS, echo
from tests.store.postgres import Postgres, find_programs

STEPS = 1000
SETTLE = 30
"""Seconds in which a host starts."""

PARKED = "select count(*) from ck_task where state = 'parked'"
LAST_INDEX = """select 1 from pg_index
where indisvalid and indexrelid = to_regclass('ck_reminder_alarm')"""

COPIED = {
    "state": "version, stamp, value",
    "answer": "id, expires, data",
    "task": "id, name, task_key, state, attempt, unfinished, crashes, data",
    "reminder": "name, due, every, stamp, retry",
}


class Order(aio.DurableEntity[int], kind="order"):
    idle = 1

    @call
    async def begin(self, steps: int, seconds: int) -> None:
        await self.work.start(steps, seconds)

    @task(durable=True)
    async def work(self, run: TaskRun, steps: int, seconds: int) -> None:
        for number in range(steps):
            await run.step(f"step {number}", echo, number)
        await run.sleep("rest", seconds)


def host(url):
    options = {"entities": [Order], "store": url, "config": Config(store_timeout=60)}
    return aio.create_cluster("host", port=0, cookie="bench", **options)


async def park(url, steps):
    """Park a task, and return the bytes of WAL for each of its steps."""
    async with host(url) as node:
        connection = psycopg.connect(url, autocommit=True)
        [(_, before)] = connection.execute(COUNTERS)
        await node.entity(Order, "0").call(Order.begin, steps, 7 * 86_400)
        while not connection.execute(PARKED).fetchone()[0]:
            await asyncio.sleep(0.1)
        [(_, after)] = connection.execute(COUNTERS)
        while not connection.execute(LAST_INDEX).fetchone():
            await asyncio.sleep(0.1)
        connection.close()
    return (after - before) / steps


async def idle(url, label, seconds):
    requests, request, started = [], Database.request, []

    def counted(self, *args, **kwargs):
        requests.append(None)
        return request(self, *args, **kwargs)

    Database.request, Order.init = counted, lambda self: started.append(self.key)
    async with host(url):
        await asyncio.sleep(SETTLE)
        at_start = len(requests)
        requests.clear()
        used = process_time()
        await asyncio.sleep(seconds)
        cpu = (process_time() - used) * 1000 / seconds
        status = Path("/proc/self/status").read_text()  # `ru_maxrss` is inherited
        memory = int(re.search(r"VmHWM:\s*(\d+)", status)[1]) / 1024
        print(
            f"{label}: {at_start} requests at the start, "
            f"{len(started)} entities started, {memory:.0f} MB; each second "
            f"{len(requests) / seconds:.2f} requests and {cpu:.1f} ms of CPU"
        )


def copy_rows(server, tasks):
    for table, columns in COPIED.items():
        server.execute(
            f"insert into ck_{table} (kind, key, {columns}) select kind, n, {columns} from "
            f"ck_{table}, generate_series(1, {tasks - 1}) n "
            "where kind like 'order%' and key = '0' "
            f"{'''and id >= 's' ''' if table == 'answer' else ''}"
        )
    due = "(extract(epoch from now()) + 43200 + key::int % 43200) * 1e6"
    server.execute(f"update ck_reminder set due = {due}, retry = {due}")
    server.execute("analyze")


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--tasks", type=int, default=100_000)
    parser.add_argument("--seconds", type=int, default=35)
    parser.add_argument("--child", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.child:
        asyncio.run(idle(*options.child, options.seconds))
        return
    with Postgres(find_programs()) as server:
        server.set("autovacuum", "off")
        for name in ("wal", "empty"):
            server.execute(f"create database {name}")
        wal = asyncio.run(park(server.url("wal"), STEPS))
        print(f"{wal:.0f} B of WAL for a step", flush=True)
        asyncio.run(park(server.url(), 3))
        copy_rows(server, options.tasks)
        [(parked,)] = server.execute(PARKED)
        command = [sys.executable, "-m", __spec__.name, f"--seconds={options.seconds}"]
        stores = {server.url("empty"): "no tasks", server.url(): f"{parked:,} parked"}
        children = [subprocess.Popen([*command, "--child", *s]) for s in stores.items()]
        assert [child.wait() for child in children] == [0, 0]


if __name__ == "__main__":
    main()
