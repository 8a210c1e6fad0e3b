"""Jobs a second through a limit beside DBOS's queue, and what a limit costs and keeps.

    python -m tests.bench.limits [--rows jobs small cpu rate tenant faults] [--scale 1] [--paused 2000]
    python -m tests.bench.limits --rows backlog [--tasks 100000] [--tenants 10000]

Each figure has two new host processes and a new PostgreSQL database, with fsync. A job is a
task with one empty step. The hosts start the jobs themselves, after a warm-up. The time runs
from the first start until the database has no unfinished job. The CPU time is that of both
hosts, without the server.

With `--paused`, the limit also has so many paused keys, each with a parked step.

DBOS takes any polling interval above 0. It runs with each of `--polling`, and its best counts.
"""

import argparse
import asyncio  # noqa: TID251
import json
import re
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from math import ceil
from pathlib import Path
from time import monotonic, process_time, sleep  # noqa: TID251

import psycopg

from clusterkit import Config, Limit, TaskRun, aio, call, saga
from tests.store.postgres import Postgres, find_programs

WARM_UP = 20
STARTERS = 64
PATIENCE = 3600

UNFINISHED = {
    "clusterkit": "select from ck_task where key >= 'job' and key < 'joc'",
    "dbos": "select from dbos.workflow_status where status in ('ENQUEUED', 'PENDING')",
}

COPY_WAITER = """insert into ck_wait select copy.*
from (select * from ck_wait where state = 'waiting' and limit_key = 'held 0' limit 1) one, generate_series(1, {0}) n,
jsonb_populate_record(one::ck_wait, jsonb_build_object('key', 'copy ' || n)) copy;
update ck_limit set waiting = waiting + {0};
update ck_limit_line set waiting = waiting + {0} where limit_key = 'held 0';
analyze ck_wait"""


class Job(aio.DurableEntity[None], kind="job"):
    """Its steps are empty, but those of the group `held` wait for the `gate`."""

    limit: Limit | None
    gate: asyncio.Event
    starts: list

    @call
    async def begin(self, tenant: str, steps: int) -> None:
        await self.work.start(tenant, steps)

    @saga
    async def work(self, run: TaskRun, tenant: str, steps: int) -> None:
        limit = self.limit and self.limit[tenant]
        for number in range(steps):
            await run.step(f"step {number}", self.act, tenant, limit=limit)

    async def act(self, tenant: str) -> None:
        self.starts.append((monotonic(), tenant))
        if tenant.startswith("held"):
            await self.gate.wait()


class PausedJob(Job, kind="paused"):
    idle = 2


def answer(starts):
    """Print the CPU time, the most memory in MB, and the starts since the last answer."""
    status = Path("/proc/self/status").read_text()  # `ru_maxrss` is inherited
    memory = int(re.search(r"VmHWM:\s*(\d+)", status)[1]) / 1024
    print(json.dumps([process_time(), memory, starts]), flush=True)


async def serve_clusterkit(name, url, seeds, idle=Job.idle, **numbers):
    async def start(group, jobs, steps, tenants):
        for n in jobs:
            job = node.entity(PausedJob if group == "paused" else Job, f"{group} {n}")
            await job.call(Job.begin, f"{group} {n % tenants}", steps)

    Job.limit = Limit("bench", **numbers) if numbers else None
    Job.idle, Job.gate, Job.starts = idle, asyncio.Event(), []
    config = Config(store_timeout=60, call_timeout=120)
    options = {
        "entities": [Job, PausedJob],
        "store": url,
        "config": config,
        "seeds": seeds,
    }
    async with aio.create_cluster(name, port=0, cookie="bench", **options) as node:
        print(f"{name}@127.0.0.1:{node.port}", flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            starts = []
            match json.loads(line):
                case ["start", group, count, *more]:
                    while len({await node.owner(n, kind="job") for n in range(20)}) < 2:
                        await asyncio.sleep(0.05)
                    jobs = iter(range(int(name), count, 2))
                    starters = (start(group, jobs, *more) for _ in range(STARTERS))
                    await asyncio.gather(*starters)
                case ["pause", count]:
                    for n in range(int(name), count, 2):
                        await node.pause_limit(Job.limit[f"paused {n}"])
                case ["open"]:
                    Job.gate.set()
                case ["report"]:
                    starts, Job.starts = Job.starts, []
            answer(starts)


def serve_dbos(name, url, concurrency, polling):
    from dbos import DBOS

    config = {"name": "limits", "enable_otlp": False, "log_level": "ERROR"}
    url, starts = url.replace("://", "+psycopg://"), []
    DBOS(config=config | {"system_database_url": url, "executor_id": name})

    @DBOS.step()
    def act():
        starts.append((monotonic(), ""))

    @DBOS.workflow()
    def work():
        act()

    DBOS.launch()
    queue = DBOS.register_queue(
        "bench", global_concurrency=concurrency, polling_interval_sec=polling
    )
    print(name, flush=True)
    for line in sys.stdin:
        match json.loads(line):
            case ["start", _, count, *_]:
                with ThreadPoolExecutor(4) as pool:
                    jobs = range(int(name), count, 2)
                    list(pool.map(lambda _: queue.enqueue(work), jobs))
                answer([])
            case ["report"]:
                answer(starts)
                starts.clear()


class Hosts:
    """The two processes of a system, and their database."""

    def __init__(self, system, database):
        self.system, self.database, self.processes = system, database, []
        self.paused = 0

    def ask(self, *command):
        for process in self.processes:
            print(json.dumps(command), file=process.stdin, flush=True)
        return [json.loads(process.stdout.readline()) for process in self.processes]

    def start(self, group, jobs, steps=1, tenants=1):
        self.ask("start", group, jobs, steps, tenants)

    def report(self):
        cpu, memory, starts = zip(*self.ask("report"), strict=True)
        return sum(cpu), max(memory), sorted(one for some in starts for one in some)

    def wait_for(self, condition, pause=0.02):
        deadline = monotonic() + PATIENCE
        while not self.database.execute(f"select {condition}").fetchone()[0]:
            assert monotonic() < deadline, condition
            assert all(process.poll() is None for process in self.processes)
            sleep(pause)

    def wait_for_line(self, *, running, waiting):
        counts = f"running = {running} and waiting = {waiting + self.paused}"
        self.wait_for(f"exists (select from ck_limit where {counts})")

    def run(self, jobs, steps=1, group="job"):
        """Return the steps a second, the ms of CPU for each, and the times of their starts."""
        used, began = self.report()[0], monotonic()
        self.start(group, jobs, steps)
        self.wait_for(f"not exists ({UNFINISHED[self.system]})")
        seconds, (cpu, _, starts) = monotonic() - began, self.report()
        count = jobs * steps
        assert len(starts) >= count
        return count / seconds, (cpu - used) * 1000 / count, [at for at, _ in starts]


@contextmanager
def two_hosts(server, system="clusterkit", paused=0, **options):
    server.execute(f"create database {(database := server.fresh_name())}")
    url = server.url(database)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with ExitStack() as stack, psycopg.connect(url, autocommit=True) as connection:
        hosts, seeds = Hosts(system, connection), []
        for name in "01":
            child = json.dumps([system, name, url, seeds, options])
            words = [sys.executable, "-m", __spec__.name, "--child", child]
            process = stack.enter_context(subprocess.Popen(words, **pipes))
            stack.callback(process.kill)
            hosts.processes.append(process)
            seeds.append(process.stdout.readline().strip())
        hosts.run(WARM_UP, group="job for the warm-up")
        if paused:
            hosts.ask("pause", paused)
            hosts.start("paused", paused, tenants=paused)
            hosts.wait_for_line(running=0, waiting=paused)
            parked = "(select count(*) from ck_task where state = 'parked')"
            hosts.wait_for(f"{parked} = {paused}", pause=0.5)
            hosts.paused = paused
        yield hosts


def jobs_rows(server, options):
    jobs, figures = round(1500 * options.scale), "{:,.0f} ({:.2f} ms each)".format
    for slots in 10, 100:
        with two_hosts(server, paused=options.paused, concurrency=slots) as hosts:
            ours, cpu, _ = hosts.run(jobs)
        yield f"jobs a second through {slots} slots", figures(ours, cpu)
        theirs = []
        for polling in options.polling:
            with two_hosts(server, "dbos", concurrency=slots, polling=polling) as hosts:
                speed, cpu, _ = hosts.run(jobs)
            theirs.append(speed)
            yield f"DBOS, polling every {polling * 1000:g} ms", figures(speed, cpu)
        if theirs:
            yield "as a multiple of DBOS's best", f"{ours / max(theirs):.1f}"


def small_rows(server, options):
    """A small limit lets fewer jobs share a commit, so each costs more."""
    jobs, plain = round(600 * options.scale), None
    for slots in None, 10, 4, 2:
        with two_hosts(server, **({"concurrency": slots} if slots else {})) as hosts:
            speed, cpu, _ = hosts.run(jobs)
        plain = plain or cpu
        figures = f"{cpu:.2f} ms, {cpu / plain:.2f} times; {speed:,.0f} a second"
        yield f"CPU of a job, with {slots or 'unlimited'} slots", figures


def cpu_rows(server, options):
    """64 tasks loop through 10 slots. The backlog is another key's, which is at its cap."""
    steps, waiting = round(40 * options.scale), round(100_000 * options.scale)
    with two_hosts(server) as hosts:
        _, plain, _ = hosts.run(64, steps)
    yield "CPU of a step without a limit", f"{plain:.3f} ms"
    with two_hosts(server, paused=options.paused, concurrency=20, per_key=10) as hosts:
        hosts.start("held", 11)
        hosts.wait_for_line(running=10, waiting=1)
        speed, full, _ = hosts.run(64, steps)
        figures = "{:.3f} ms, {:.2f} times that; {:,.0f} a second".format
        yield "under a full limit", figures(full, full / plain, speed)
        hosts.database.execute(COPY_WAITER.format(waiting))
        speed, cpu, _ = hosts.run(64, steps, group="job beside them")
        yield (
            f"beside {waiting:,} copied waiting steps",
            figures(cpu, cpu / full, speed),
        )


def rate_rows(server, options):
    with two_hosts(server, paused=options.paused, rate=(50, 1)) as hosts:
        starts = hosts.run(100 + round(300 * options.scale))[2]
    spans = [late - early for early, late in zip(starts, starts[50:], strict=False)]
    yield "starts as a share of `rate=(50, 1)`", f"{len(spans) / sum(spans):.3f}"
    yield "the shortest time for 51 starts", f"{min(spans):.3f} s"


def tenant_rows(server, options):
    jobs = round(10_000 * options.scale)
    with two_hosts(server, paused=options.paused, concurrency=1) as hosts:
        hosts.start("held", jobs + 1)
        hosts.wait_for_line(running=1, waiting=jobs)
        hosts.start("job", 1)
        hosts.wait_for_line(running=1, waiting=jobs + 1)
        hosts.report()
        hosts.ask("open")
        hosts.wait_for(f"not exists ({UNFINISHED['clusterkit']})")
        place = [tenant for _, tenant in hosts.report()[2]].index("job 0") + 1
    yield f"freed slots until a new tenant starts, behind {jobs:,} jobs", place


def faults_rows(_, options):
    """Three simulated hosts, since real ones on one machine cannot be partitioned."""
    from tests.durable.batches.world import Schedule, play

    broken, counts = Counter(), Counter()
    for seed in range(ceil(2 * options.scale)):
        faults = "kill", "maroon", "split"
        schedule = replace(Schedule.draw(seed), faults=faults, spike=None)
        violations, checked, _ = play(schedule)
        broken.update(violation.promise for violation in violations)
        counts.update(checked)
    caps = "concurrency", "rate", "per_key", "per_host"
    label = f"limits exceeded in {counts['faults']} simulated kills and partitions"
    yield label, sum(broken.pop(cap, 0) for cap in caps)
    yield "slots and other rows leaked", broken.pop("rows", 0)
    assert not broken, broken


def backlog_rows(server, options):
    tasks, slots = options.tasks, 100
    with two_hosts(server, concurrency=slots, idle=2) as hosts:
        began = monotonic()
        hosts.start("held", tasks + slots, tenants=options.tenants)
        parked = "(select count(*) from ck_task where state = 'parked')"
        hosts.wait_for(f"{parked} = {tasks}", pause=0.5)
        label = f"starting and parking {tasks:,} jobs of {options.tenants:,} tenants"
        yield label, f"{monotonic() - began:.0f} s"
        before = hosts.report()[0]
        sleep(5)
        used, began = hosts.report()[0], monotonic()
        yield "CPU while they wait", f"{(used - before) * 200:.1f} ms a second"
        hosts.ask("open")
        hosts.wait_for("not exists (select from ck_task)", pause=0.5)
        speed, (cpu, memory, starts) = tasks / (monotonic() - began), hosts.report()
        each = (cpu - used) * 1000 / tasks
        yield "parked jobs a second", f"{speed:,.0f} ({each:.2f} ms each)"
        yield "tries", f"{len(starts):,}"
        yield "the most memory of a host", f"{memory:.0f} MB"
        hosts.wait_for("not exists (select from ck_wait)")


ROWS = {
    "jobs": jobs_rows,
    "small": small_rows,
    "cpu": cpu_rows,
    "rate": rate_rows,
    "tenant": tenant_rows,
    "faults": faults_rows,
    "backlog": backlog_rows,
}


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=[*ROWS][:-1])
    parser.add_argument("--scale", type=float, default=1, help="multiplies the work")
    parser.add_argument(
        "--polling",
        type=float,
        nargs="*",
        default=[0.001, 0.01],
        help="seconds; without any, DBOS is left out",
    )
    parser.add_argument("--paused", type=int, default=0)
    parser.add_argument("--tasks", type=int, default=100_000)
    parser.add_argument("--tenants", type=int, default=10_000)
    parser.add_argument("--child", type=json.loads, help=argparse.SUPPRESS)
    options = parser.parse_args()
    match options.child:
        case ["clusterkit", name, url, seeds, numbers]:
            asyncio.run(serve_clusterkit(name, url, seeds, **numbers))
        case ["dbos", name, url, _, numbers]:
            serve_dbos(name, url, **numbers)
        case _:
            print("| | |\n|---|--:|")
            with Postgres(find_programs(), fsync=True) as server:
                for rows in options.rows:
                    for label, figure in ROWS[rows](server, options):
                        print(f"| {label} | {figure} |", flush=True)


if __name__ == "__main__":
    main()
