"""The workshops on real processes and PostgreSQL, whose statements the simulator lacks."""

import os
import signal
import time
from contextlib import contextmanager
from functools import partial
from random import Random

import pytest
import trio
from trio.to_thread import run_sync

from .audit import Fault
from .hosts import Hosts, until_hosted_by
from .workshop import UNFINISHED, Customers, FileLog, workshop_class
from .workshop_audit import Audit

pytestmark = pytest.mark.timeout(600)

ROUNDS = int(os.environ.get("CLUSTERKIT_TEST_STORE_FAULTS", "1"))
NAMES = ("one", "two")
MIX = {"task": 12, "call": 1, "post": 1, "relay": 1, "reminder": 1}
LENGTHS = (0.05, 0.1, 0.2, 0.4)
ATTEMPTS = 100

APP = """
from pathlib import Path
from tests.durable.workshop import FileLog, workshop_class

log = FileLog(Path("runs"))
one = workshop_class(log, grace={grace}, attempts={attempts})
two = workshop_class(log, grace={grace}, attempts={attempts}, on_asyncio=True)
"""

# The races of Read Committed need a statement that holds its locks for a while.
SLOW_UPDATES = """
create function linger() returns trigger language plpgsql
  as 'begin perform pg_sleep(0.02); return null; end';
create trigger linger after update on ck_task for each row execute function linger()"""


class RealWorld:
    """Hosts that end while customers keep them busy with short tasks."""

    def __init__(self, hosts, client, log, seed):
        self.hosts, self.client, self.log = hosts, client, log
        self.customers = Customers(workshop_class(log), log.now, 40, MIX, LENGTHS)
        self.rng, self.faults = Random(seed), []

    async def order_work(self):
        """Return when the hosts have many new tasks, of which some end each moment."""
        async with trio.open_nursery() as nursery:
            for _ in range(60):
                work = self.customers.draw(self.rng)
                nursery.start_soon(self.customers.order, self.client, "tellers", work)

    async def until_served_by(self, *names):
        await until_hosted_by(self.client, "workshop", self.customers.keys, names)

    @contextmanager
    def lasting(self, name):
        self.faults.append(fault := Fault(name, time.monotonic()))
        yield
        fault.ended = time.monotonic()

    async def end(self, host, number):
        await self.hosts.end(host, number)
        await self.until_served_by(*set(NAMES) - {host})
        await self.hosts.start(host, f"workshops:{host}")

    async def restart(self, host):
        await self.end(host, signal.SIGTERM)

    async def crash(self, host):
        await self.end(host, signal.SIGKILL)

    async def pause(self, host):
        self.hosts.send(host, signal.SIGSTOP)
        await self.until_served_by(*set(NAMES) - {host})
        self.hosts.send(host, signal.SIGCONT)

    async def play(self, faults):
        for number, name in enumerate(faults * ROUNDS):
            await self.order_work()
            with self.lasting(name):
                await getattr(self, name)(NAMES[number % len(NAMES)])
                await self.until_served_by(*NAMES)


@pytest.mark.parametrize(
    ("faults", "grace"),
    [(["restart", "restart"], 600), (["restart", "crash", "pause"], 0)],
    ids=["shutdowns", "deaths"],
)
async def test_work_counts_once_and_gets_done(
    tmp_path, postgres, sim_seed, faults, grace
):
    postgres.execute(f"create database {(database := postgres.fresh_name())}")
    query = partial(run_sync, partial(postgres.execute, database=database))
    (tmp_path / "workshops.py").write_text(APP.format(grace=grace, attempts=ATTEMPTS))
    (tmp_path / "runs").touch()
    log = FileLog(tmp_path / "runs")
    with Hosts(tmp_path, postgres.url(database)) as hosts:
        for name in NAMES:
            await hosts.start(name, f"workshops:{name}")
        async with hosts.client() as client:
            world = RealWorld(hosts, client, log, sim_seed)
            await world.until_served_by(*NAMES)
            await world.customers.journals(client)  # the tables exist from here on
            await query(SLOW_UPDATES)
            await world.play(faults)
            with trio.fail_after(120):
                while await query(UNFINISHED) != [(0,)]:
                    await trio.sleep(0.1)
            lines = await world.customers.journals(client)
    audit = Audit(
        world.customers,
        log.runs(),
        lines,
        world.faults,
        attempts=ATTEMPTS,
        has_grace=bool(grace),
        is_timed=False,
    )
    print(dict(audit.counts))  # noqa: T201
    assert not audit.violations, "\n".join(v.text for v in audit.violations[:5])
