"""Empty jobs a second through PostgreSQL, beside the job queue PGQueuer.

    python -m tests.bench.jobs [--jobs 3000] [--backlog 5000] [--runs 3]

Two processes enqueue the jobs one by one, each 64 at a time, and run them. The time ends
when the database has no unfinished job. A backlog is written before the processes begin to
work, so its time includes the start of the workers, but not their imports.

In clusterkit a job is a saga with one step, on a new entity. A post starts it, as in the
manual, or a call, as in `limits.py`. Each figure has a new database, with fsync.
The peer needs `pip install pgqueuer asyncpg`.
"""

import argparse
import asyncio  # noqa: TID251
import json
import subprocess
import sys
from contextlib import AsyncExitStack, ExitStack, contextmanager
from time import monotonic, sleep  # noqa: TID251
from uuid import uuid4

import psycopg

from clusterkit import Config, Limit, TaskRun, aio, blocking, saga
from tests.bench.limits import PATIENCE, STARTERS, WARM_UP, two_hosts
from tests.bench.table import with_range
from tests.store.postgres import Postgres, find_programs

UNFINISHED = {
    "clusterkit": "select from ck_post union all select from ck_task",
    "pgqueuer": "select from pgqueuer",
}

BACKLOG_AGE = 2
"""Seconds. A host handles old posts more carefully than new ones, and a real backlog is old."""

finished = []


async def deliver(to: object) -> None:
    finished.append(1)


class Mail(aio.DurableEntity[None], kind="mail"):
    limit: Limit | None

    @saga(public=True)
    async def send(self, run: TaskRun, to: str) -> None:
        await run.step("deliver", deliver, to, limit=self.limit)


async def obey(work, enqueue):
    """Answer the parent's commands. The answer to `enqueue` counts the finished jobs."""

    async def start(jobs):
        for _ in jobs:
            await enqueue()

    while line := await asyncio.to_thread(sys.stdin.readline):
        match json.loads(line):
            case ["work", *seeds]:
                print(json.dumps(await work(seeds)), flush=True)
            case ["enqueue", count]:
                jobs = iter(range(count))
                await asyncio.gather(*(start(jobs) for _ in range(STARTERS)))
                print(len(finished), flush=True)


async def serve_clusterkit(name, url, slots):
    async def work(seeds):
        nonlocal node
        node = await stack.enter_async_context(
            aio.create_cluster(name, port=0, cookie="bench", seeds=seeds, **options)
        )
        return f"{name}@127.0.0.1:{node.port}"

    Mail.limit = Limit("bench", concurrency=slots) if slots else None
    config = Config(store_timeout=60, call_timeout=120)
    node, options = None, {"entities": [Mail], "store": url, "config": config}
    async with AsyncExitStack() as stack:
        await obey(work, lambda: node.entity(Mail, uuid4()).post(Mail.send, "ann"))


async def serve_pgqueuer(name, url, slots):
    import asyncpg
    from pgqueuer import Queries, QueueManager

    async def work(_):
        group.create_task(manager.run(batch_size=50))

    pool = await asyncpg.create_pool(url, min_size=4, max_size=4)
    queries = Queries.from_asyncpg_pool(pool)
    if name == "first":
        await queries.install()
    manager = QueueManager(Queries.from_asyncpg_connection(await asyncpg.connect(url)))
    manager.entrypoint("mail", concurrency_limit=slots)(deliver)
    async with asyncio.TaskGroup() as group:
        await obey(work, lambda: queries.enqueue("mail", b"ann"))


SYSTEMS = {"clusterkit": serve_clusterkit, "pgqueuer": serve_pgqueuer}


def ask(processes, *command):
    for process in processes:
        print(json.dumps(command), file=process.stdin, flush=True)
    return [json.loads(process.stdout.readline()) for process in processes]


@contextmanager
def worker(*arguments):
    words = [sys.executable, "-m", __spec__.name, "--child", json.dumps(arguments)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(words, **pipes) as process:
        try:
            ask([process], "enqueue", 0)  # waits for its imports
            yield process
        finally:
            process.kill()


def post_backlog(url, jobs):
    with worker("clusterkit", "setup", url, 0) as process:
        ask([process], "work")  # creates the tables
        process.communicate()
    with psycopg.connect(url) as connection:
        for _ in range(jobs):
            blocking.using(connection).entity(Mail, uuid4()).post(Mail.send, "ann")


def measure(server, system, jobs, slots=0, is_backlog=False):
    """Return the jobs a second."""

    def enqueue(count):
        return sum(ask(workers, "enqueue", count // 2))

    def work():
        ask(workers[1:], "work", *ask(workers[:1], "work"))

    def rate_of(count, begin):
        before, began = enqueue(0), monotonic()
        begin()
        while database.execute(f"select exists ({UNFINISHED[system]})").fetchone()[0]:
            assert monotonic() < began + PATIENCE
            assert all(process.poll() is None for process in workers)
            sleep(0.02)
        seconds = monotonic() - began
        assert enqueue(0) - before >= count
        return count / seconds

    server.execute(f"create database {(database_name := server.fresh_name())}")
    url = server.url(database_name)
    with ExitStack() as stack, psycopg.connect(url, autocommit=True) as database:
        workers = [
            stack.enter_context(worker(system, name, url, slots))
            for name in ("first", "second")
        ]
        if not is_backlog:
            work()
            rate_of(WARM_UP, lambda: enqueue(WARM_UP))
            return rate_of(jobs, lambda: enqueue(jobs))
        if system == "clusterkit":
            post_backlog(url, jobs)
        else:
            enqueue(jobs)
        database.execute("analyze")
        sleep(BACKLOG_AGE)
        return rate_of(jobs, work)


def measure_row(server, jobs, slots=0, is_backlog=False):
    """Return the jobs a second of PGQueuer, of posts, and of calls, which have no backlog."""
    rates = [
        measure(server, system, jobs, slots, is_backlog)
        for system in ("pgqueuer", "clusterkit")
    ]
    if not is_backlog:
        with two_hosts(server, **({"concurrency": slots} if slots else {})) as hosts:
            rates.append(hosts.run(jobs)[0])
    return rates


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--jobs", type=int, default=3000, help="an even number")
    parser.add_argument("--backlog", type=int, default=5000, help="an even number")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--child", type=json.loads, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.child:
        system, *arguments = options.child
        asyncio.run(SYSTEMS[system](*arguments))
        return
    rows = {
        "no limit": (options.jobs,),
        "at most 100 jobs at once": (options.jobs, 100),
        f"a backlog of {options.backlog:,}": (options.backlog, 0, True),
    }
    print("| jobs a second | PGQueuer | by a post | ratio | by a call | ratio |")
    print("|---|" + "--:|" * 5)
    with Postgres(find_programs(), fsync=True) as server:
        for title, load in rows.items():
            runs = [measure_row(server, *load) for _ in range(options.runs)]
            theirs, *ours = zip(*runs, strict=True)
            cells = [with_range(theirs)]
            for rates in ours:
                ratios = [a / b for a, b in zip(rates, theirs, strict=True)]
                cells += with_range(rates), with_range(ratios)
            print(f"| {title} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
