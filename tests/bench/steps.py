"""Stored steps a second beside DBOS, and what a step costs the same PostgreSQL server.

    python -m tests.bench.steps [--steps 1920] [--tasks 1 64] [--functions 1] [--runs 3]
                                [--systems clusterkit dbos-threads]

The tasks share the steps, each of which returns a small number at once. Clusterkit's steps use
so many `--functions` in turn. Each row has a new process and a new database, with fsync. After one task as a warm-up, the time, the commits
and the WAL count from the start of the tasks to their end, so they include the removal of
clusterkit's steps. Reads are the transactions that wrote nothing, in the whole process.
The CPU time is that of the process, without the server. The systems take turns; a figure is
the median and the range of the runs.

With the variable `BENCH_LINES`, each of clusterkit's steps also gets a record that holds so many
records. That applies to `durable_pairs.py`, too.
"""

import argparse
import asyncio  # noqa: TID251
import json
import os
import subprocess
import sys
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from itertools import cycle
from time import perf_counter, process_time

import psycopg

from clusterkit import Config, TaskRun, aio, call, saga
from tests.bench.table import with_range
from tests.store.postgres import Postgres, find_programs

WARM_UP = 10

COUNTERS = """select pg_snapshot_xmax(pg_current_snapshot())::text::bigint,
(pg_current_wal_insert_lsn() - '0/0')::bigint"""


@dataclass
class Line:
    article: str
    cents: int


@dataclass
class Purchase:
    customer: str
    lines: list[Line]


LINES = os.environ.get("BENCH_LINES")
RECORDS = (
    [Purchase("ann", [Line("tea", n) for n in range(int(LINES))])] if LINES else []
)


async def echo(number: int, *_: Purchase) -> int:
    return number


def copy_of_echo(name):
    async def function(number: int, *_: Purchase) -> int:
        return number

    function.__name__ = name
    return function


class Saga(aio.DurableEntity[int], kind="saga"):
    ends: asyncio.Queue
    functions = (echo,)

    @call
    async def begin(self, steps: int) -> None:
        await self.work.start(steps)

    @call
    def total(self) -> int:
        return self.state

    @saga
    async def work(self, run: TaskRun, steps: int) -> int:
        functions = zip(range(steps), cycle(self.functions))
        return sum(
            [await run.step(f"step {n}", echo, n, *RECORDS) for n, echo in functions]
        )

    @work.ended
    def ended(self, run: TaskRun) -> None:
        self.state = run.result
        self.ends.put_nowait(self.key)


@contextmanager
def measured(url):
    """Print the seconds, the CPU time, the commits and the bytes of WAL of the block."""
    with psycopg.connect(url, autocommit=True) as connection:
        commits, wal = connection.execute(COUNTERS).fetchone()
        began, used = perf_counter(), process_time()
        yield
        seconds, cpu = perf_counter() - began, process_time() - used
        after = connection.execute(COUNTERS).fetchone()
    print(json.dumps([seconds, cpu, after[0] - commits, after[1] - wal]))


@asynccontextmanager
async def launched_clusterkit(url):
    """Yield a function that runs a saga on each of some keys, and returns their results."""

    async def run(keys, steps):
        refs = {key: node.entity(Saga, key) for key in keys}
        await asyncio.gather(*(ref.call(Saga.begin, steps) for ref in refs.values()))
        ended = [refs[await Saga.ends.get()] for _ in keys]
        return await asyncio.gather(*(ref.call(Saga.total) for ref in ended))

    Saga.ends = asyncio.Queue()
    options = {"entities": [Saga], "store": url, "config": Config(store_timeout=60)}
    async with aio.create_cluster("host", port=0, cookie="bench", **options) as node:
        await run(["warm-up"], WARM_UP)
        yield run


async def with_clusterkit(url, tasks, steps):
    async with launched_clusterkit(url) as run:
        with measured(url):
            return await run([str(number) for number in range(tasks)], steps)


@contextmanager
def launched_dbos(url):
    """Yield DBOS with a workflow for threads, and one for asyncio."""
    from dbos import DBOS

    config = {"name": "steps", "enable_otlp": False, "log_level": "ERROR"}
    DBOS(config=config | {"system_database_url": url.replace("://", "+psycopg://")})
    async_step = DBOS.step()(echo)

    @DBOS.step()
    def step(number):
        return number

    @DBOS.workflow()
    def work(steps):
        return sum(step(n) for n in range(steps))

    @DBOS.workflow()
    async def async_work(steps):
        return sum([await async_step(n) for n in range(steps)])

    DBOS.launch()
    yield DBOS, work, async_work
    DBOS.destroy()


def with_dbos_threads(url, tasks, steps):
    with launched_dbos(url) as (dbos, work, _):
        work(WARM_UP)
        with measured(url):
            handles = [dbos.start_workflow(work, steps) for _ in range(tasks)]
            return [handle.get_result() for handle in handles]


def with_dbos_asyncio(url, tasks, steps):
    async def run():
        await work(WARM_UP)
        with measured(url):
            return await asyncio.gather(*(work(steps) for _ in range(tasks)))

    with launched_dbos(url) as (_, _, work):
        return asyncio.run(run())


SYSTEMS = {
    "clusterkit": lambda *args: asyncio.run(with_clusterkit(*args)),
    "dbos-threads": with_dbos_threads,
    "dbos-asyncio": with_dbos_asyncio,
}


def measure(server, system, tasks, steps, functions):
    """Return the steps a second, and a step's ms of CPU, commits, reads and bytes of WAL."""
    server.execute(f"create database {(name := server.fresh_name())}")
    each = steps // tasks
    words = ["--child", system, server.url(name), str(tasks), str(each)]
    words += ["--functions", str(functions)]
    [(first, _)] = server.execute(COUNTERS)
    output = subprocess.check_output([sys.executable, "-m", __spec__.name, *words])
    seconds, cpu, commits, wal = json.loads(output.splitlines()[-1])
    # A connection reports its transactions at the latest when it ends.
    connected = f"select from pg_stat_activity where datname = '{name}'"
    server.wait_for(f"select where not exists ({connected})")
    [(last, _)] = server.execute(COUNTERS)
    [(transactions,)] = server.execute(
        f"select xact_commit + xact_rollback from pg_stat_database where datname = '{name}'"
    )
    steps, reads = each * tasks, transactions - (last - first)
    costs = cpu * 1000 / steps, commits / steps, reads / (steps + WARM_UP), wal / steps
    return steps / seconds, *costs


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--steps", type=int, default=1920)
    parser.add_argument("--tasks", type=int, nargs="+", default=[1, 64])
    parser.add_argument("--functions", type=int, default=1)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=[*SYSTEMS])
    parser.add_argument("--child", nargs=4, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.child:
        system, url, *numbers = options.child
        tasks, steps = map(int, numbers)
        Saga.functions = [copy_of_echo(f"echo_{n}") for n in range(options.functions)]
        assert SYSTEMS[system](url, tasks, steps) == [sum(range(steps))] * tasks
        return
    print("| | tasks | steps a second | CPU of a step, ms | commits | reads | WAL, B |")
    print("|---|" + "--:|" * 6)
    with Postgres(find_programs(), fsync=True) as server:
        server.set("autovacuum", "off")  # its work would count for a later row
        for tasks in options.tasks:
            runs = {system: [] for system in options.systems}
            for system in options.systems * options.runs:
                runs[system].append(
                    measure(server, system, tasks, options.steps, options.functions)
                )
            for system, found in runs.items():
                cells = map(with_range, zip(*found, strict=True))
                print(f"| {system} | {tasks} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
