"""Real hosts on a slow PostgreSQL get more than they can take, and die and restart meanwhile."""

import signal
from functools import partial
from random import Random

import pytest
import trio
from trio.to_thread import run_sync

from tests.waiting import until

from .audit import DONE
from .hosts import Hosts, busy_bank, until_hosted_by
from .spikes import BOOKS, Crowd, meter_class
from .workshop import FileLog

pytestmark = pytest.mark.timeout(600)

NAMES = ("one", "two")
TIMEOUT = 1.5

RATE = 25
"""Calls a second that one host can take, for each of the three reasons."""

APP = """
import time
from pathlib import Path
from tests.durable.spikes import meter_class
from tests.durable.workshop import FileLog

log = FileLog(Path("runs"))
one = meter_class(log, time.sleep)
two = meter_class(log, time.sleep, on_asyncio=True)
"""

SLOW_ROWS = f"""
create function linger() returns trigger language plpgsql
  as 'begin perform pg_sleep({1 / RATE}); return null; end';
create trigger linger after insert or update on ck_state
  for each row when (new.kind = 'meter' and new.key not like 'task%')
  execute function linger()"""


async def test_the_books_hold_through_a_spike_with_a_kill_and_a_restart(
    tmp_path, postgres, sim_seed
):
    postgres.execute(f"create database {(database := postgres.fresh_name())}")
    query = partial(postgres.execute, database=database)
    (tmp_path / "meters.py").write_text(APP)
    (tmp_path / "runs").touch()
    log = FileLog(tmp_path / "runs")

    async def start(name):
        await hosts.start(name, "app:First", f"meters:{name}")

    async def until_served_by(*names):
        await until_hosted_by(client, "meter", [f"m{n}" for n in range(60)], names)

    async def until_overloaded():
        """Wait until calls that begin from now on have both failed and succeeded."""
        first = len(crowd.readings)

        def has_both():
            later = [r for r in crowd.readings[first:] if not r.is_task]
            return any(r.error for r in later) and any(r.outcome == DONE for r in later)

        await until(has_both, 120)

    with Hosts(tmp_path, postgres.url(database)) as hosts:
        for name in NAMES:
            await start(name)
        async with hosts.client() as client:
            meter = meter_class(log, None)
            crowd = Crowd(
                meter, log, {"c": client}, Random(sim_seed), rate=RATE, rows=6
            )
            await until_served_by(*NAMES)
            async with (
                busy_bank(client, query) as tellers,
                trio.open_nursery() as calls,
            ):
                await tellers.go_on()  # the tables exist from here on
                await run_sync(query, SLOW_ROWS)
                async with trio.open_nursery() as spike:
                    loads = {"many": 2, "cold": 2, "hot": 2, "busy": 1, "tasks": 0.3}
                    for target, load in loads.items():
                        spike.start_soon(crowd.send, calls, target, load, TIMEOUT)
                    await until_overloaded()
                    for name, how in zip(
                        NAMES, (signal.SIGKILL, signal.SIGTERM), strict=True
                    ):
                        await hosts.end(name, how)
                        await start(name)
                        await until_served_by(*NAMES)
                        await until_overloaded()
                    spike.cancel_scope.cancel()
                async with trio.open_nursery() as steady:
                    steady.start_soon(crowd.send, calls, "many", 0.6, TIMEOUT)
                    await until(partial(crowd.has_recovered, log.now()), 120)
                    steady.cancel_scope.cancel()
                await tellers.failures("a spike")
            with trio.fail_after(120):
                while await run_sync(query, "select 1 from ck_task"):
                    await trio.sleep(0.1)
    print(dict(crowd.counts()))  # noqa: T201
    violations = list(crowd.audit(query(BOOKS), is_undisturbed=False))
    assert not violations, violations[:5]
    assert crowd.counts()["refused"]
