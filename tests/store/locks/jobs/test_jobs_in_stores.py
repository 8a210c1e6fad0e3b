"""The runs and the attempts of jobs, on SQLite and PostgreSQL."""

from dataclasses import asdict
from datetime import UTC, datetime, timedelta

import pytest
import trio

from clusterkit import GenServer, call
from clusterkit.errors import JobFailed
from clusterkit.locks.jobs.progress import JobProgress
from tests.promises import Promise
from tests.store.nodes import node_with, together
from tests.waiting import TIMEOUT, until

CLAIMS = "select 1 from ck_claim"
PERIOD = timedelta(days=3000)
FIRST = datetime.fromtimestamp(0, UTC) + PERIOD


async def leave(node, kind, progress):
    data = node.store.encode(asdict(progress))
    await node.store.save_encoded(kind, "job", 0, data)


@Promise("job-runs-on-one-node")
@Promise("job-counts-missed")
async def test_one_node_makes_up_for_all_missed_times(store_url):
    async def task(run):
        runs.append((run.due, run.attempt, run.missed))
        with trio.fail_after(TIMEOUT):  # until the other node, too, has found it due
            while len(runs) < 2 and len(await a.store.database().read(CLAIMS)) < 2:
                await trio.sleep(0.005)

    runs, periods = [], (datetime.now(UTC) - FIRST) // PERIOD
    async with node_with(store_url) as a, node_with(store_url, "b") as b:
        await leave(a, "_every", JobProgress(int(FIRST.timestamp()) * 10**6, attempt=1))
        jobs = [node.once("job", task, every=PERIOD) for node in (a, b)]
        assert await together(*(job.wait() for job in jobs)) == [None, None]
    assert runs == [(FIRST + periods * PERIOD, 1, periods - 1)]


@Promise("job-runs-on-one-node")
@pytest.mark.parametrize(("crashes", "expected"), [(2, [3]), (3, [])])
async def test_the_third_attempt_is_the_last(store_url, crashes, expected):
    async def task(run):
        attempts.append(run.attempt)
        raise ValueError("no mail")

    attempts = []
    async with node_with(store_url) as node:
        progress = JobProgress(1, is_open=True, attempt=crashes, token=1)
        await leave(node, "_once", progress)
        with pytest.raises(JobFailed, match="was given up"):
            await node.once("job", task).wait()
    assert attempts == expected


@Promise("shutdown-spares-job-attempt")
async def test_two_shutdowns_use_up_neither_of_two_attempts(store_url):
    async def cut(run):
        attempts.append(run.attempt)
        await until(lambda: not node.is_ready)
        raise ConnectionError("the pool is closed")

    attempts = []
    for number in 1, 2:
        async with node_with(store_url) as node:
            await until(lambda: node.is_ready)
            node.once("job", cut, attempts=2)
            await until(lambda number=number: len(attempts) == number, TIMEOUT)
    async with node_with(store_url) as node:
        await node.once("job", lambda r: attempts.append(r.attempt), attempts=2).wait()
    assert attempts == [1, 2, 3]


@Promise("job-method-in-mailbox")
async def test_a_marked_method_waits_for_the_running_handler(store_url, caplog):
    class Ledger(GenServer):
        cents = 0

        @call
        def pay(self, run):
            self.cents += 1

        @call
        async def deposit(self, cents):
            before = self.cents
            jobs.append(self.node.once("interest", self.pay))
            await until(lambda: "job_started" in caplog.text)
            await trio.lowlevel.checkpoint()
            self.cents = before + cents

    caplog.set_level("INFO", "clusterkit.locks")
    jobs, ledger = [], Ledger()
    async with node_with(store_url) as node:
        ref = await node.start("ledger", ledger)
        await ref.call(Ledger.deposit, 100)
        await jobs[0].wait()
    assert ledger.cents == 101
