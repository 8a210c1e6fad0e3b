"""Limited batches on real processes and PostgreSQL, through faults and a rolling deploy."""

import signal
import time
from contextlib import asynccontextmanager
from functools import partial
from itertools import count
from math import inf

import pytest
import trio
from trio.to_thread import run_sync

from tests.durable.checkouts import Ledger
from tests.durable.hosts import Hosts, until_hosted_by
from tests.durable.workshop import FileLog
from tests.durable.world import insist
from tests.store.postgres import PORT, replicated
from tests.waiting import eventually

from .audit import LIMIT_ROWS, MARGIN, ROWS, Audit, Freeze
from .jobs import LEDGER, LIMITS, Job, outcome_of, worker_class

pytestmark = pytest.mark.timeout(900)

NAMES = ("one", "two", "three")
PROBES = [str(number) for number in range(60)]
SLOTS = LIMITS["pool"]["concurrency"]
PATIENCE = 180

APP = """
from pathlib import Path
from tests.durable.batches.jobs import Ledger, worker_class
from tests.durable.workshop import FileLog
from tests.fronts.kinds import either

async def work(job):
    await either.sleep(job.seconds)
    while "pool" in job.services and not Path(job.tenant).exists():
        await either.sleep(0.1)

log = FileLog(Path("runs"))
first = worker_class(log, work=work, on_asyncio=True)
second = worker_class(log, work=work, version=2)
"""


class RealWorld:
    """Hosts whose calls of `pool` last until a file has the name of their tenant."""

    def __init__(self, folder, hosts):
        self.folder, self.hosts, self.client = folder, hosts, None
        self.log = FileLog(folder / "runs")
        self.worker, self.numbers = worker_class(self.log), count()
        self.jobs, self.outcomes, self.freezes = [], {}, []

    def holders(self, *hosts):
        calls = [r for r in self.log.runs() if r.ended == inf and r.host in hosts]
        return [call for call in calls if call.part == "pool"]

    async def until_full(self, *hosts):
        await eventually(lambda: len(self.holders(*hosts)) >= SLOTS, PATIENCE)

    async def until_hosted_by(self, *hosts):
        await until_hosted_by(self.client, "worker", PROBES, hosts)

    async def start(self, host, release):
        await self.hosts.start(host, f"workers:{release}", "workers:Ledger")

    def job(self, *fields, **more):
        number = next(self.numbers)
        return Job(number, f"w{number}", *fields, **more)

    async def submit(self, *children):
        self.jobs.append(job := self.job(children=children))
        ref = self.client.entity(self.worker, job.key)
        await insist(ref.idempotent("job").post, self.worker.job, job.plan)
        result = partial(ref.result, self.worker.job)
        self.outcomes[job.number] = await outcome_of(result)

    @asynccontextmanager
    async def wave(self, name):
        """Fill `pool` and its line, and keep the other services busy. Yield a holder's host."""
        await self.until_hosted_by(*NAMES)
        long = [self.job(name, ("pool",)) for _ in range(3 * SLOTS)]
        services = "mixed", "keyed", "local"
        short = [self.job(tenant, services, 0.1) for tenant in "aaabc" * 5]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.submit, *long)
            await self.until_full(*NAMES)
            nursery.start_soon(self.submit, *short)
            numbers = {job.number for job in short}
            await eventually(lambda: numbers & self.callers("local"), PATIENCE)
            [call, *_] = await eventually(partial(self.holders, *NAMES), PATIENCE)
            yield call.host
            (self.folder / name).touch()
            nursery.cancel_scope.relative_deadline = PATIENCE
        assert not nursery.cancel_scope.cancelled_caught, f"no result after the {name}"

    def callers(self, service):
        return {run.number for run in self.log.runs() if run.part == service}

    async def kill(self, host):
        self.hosts.send(host, signal.SIGKILL)
        died = time.monotonic()
        await self.hosts.end(host, signal.SIGKILL)
        for run in self.log.runs():
            if (run.host, run.ended) == (host, inf):
                run.ended = died
                self.log.save(run)
        await self.start(host, "first")
        await self.until_full(*NAMES)

    async def freeze(self, host):
        """The others get its slots. After the thaw it must cancel its calls by itself."""
        began = time.monotonic()
        self.hosts.send(host, signal.SIGSTOP)
        await self.until_full(*set(NAMES) - {host})
        self.hosts.send(host, signal.SIGCONT)
        thawed = time.monotonic()

        def stale():
            return [r for r in self.log.runs() if r.host == host and r.began < thawed]

        await eventually(lambda: all(run.ended < inf for run in stale()), PATIENCE)
        self.freezes.append(Freeze(host, began, time.monotonic()))

    async def deploy(self):
        for host in NAMES:
            await self.hosts.end(host)
            await self.start(host, "second")
            await self.until_hosted_by(*NAMES)
            await self.until_full(*NAMES)

    async def note_stalls(self):
        """A machine that stalls freezes all hosts."""
        while True:
            before = time.monotonic()
            await trio.sleep(0.1)
            if (now := time.monotonic()) > before + MARGIN:
                self.freezes += [Freeze(host, before, now + MARGIN) for host in NAMES]


async def test_limits_hold_and_batches_end_through_faults(tmp_path, postgres):
    (tmp_path / "workers.py").write_text(APP)
    (tmp_path / "runs").touch()
    with replicated(postgres.programs) as (primary, standby):
        folders = f"{primary.folder},{standby.folder}"
        url = f"postgresql://postgres@/postgres?host={folders}&port={PORT}"
        with Hosts(tmp_path, url) as hosts:
            world = RealWorld(tmp_path, hosts)
            for name in NAMES:
                await world.start(name, "first")
            async with hosts.client() as world.client, trio.open_nursery() as nursery:
                nursery.start_soon(world.note_stalls)
                async with world.wave("kill") as host:
                    await world.kill(host)
                async with world.wave("freeze") as host:
                    await world.freeze(host)
                async with world.wave("failover"):
                    await run_sync(primary.stop, signal.SIGQUIT)
                    await run_sync(standby.promote)
                async with world.wave("deploy"):
                    await world.deploy()
                ends = trio.current_time() + PATIENCE
                while rows := await run_sync(
                    standby.execute, f"{ROWS} union all {LIMIT_ROWS}"
                ):
                    assert trio.current_time() < ends, rows
                    await trio.sleep(0.2)
                ledger = await insist(
                    world.client.entity(Ledger, LEDGER).call, Ledger.lines
                )
                nursery.cancel_scope.cancel()
    audit = Audit(world.jobs, world.log.runs())
    audit.check_limits(world.freezes)
    audit.check_outcomes(world.outcomes, ledger)
    print(dict(audit.counts))  # noqa: T201
    assert not audit.violations, audit.violations[:5]
    assert audit.counts["results"] == audit.counts["jobs"]
