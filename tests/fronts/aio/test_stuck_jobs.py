"""Runs of jobs that wait for ever in a task of asyncio or in a thread."""

import asyncio
import threading
from datetime import timedelta

import pytest

from clusterkit import Config, aio, blocking
from clusterkit.errors import JobFailed
from clusterkit.locks.jobs.time_limit import RunWatchdog
from tests.fronts.aio.running import HERE
from tests.store.locks.jobs.runs import DB, line_of, warnings
from tests.waiting import until


@pytest.fixture
def warned(monkeypatch):
    """Set when a run is logged as stuck."""
    event = threading.Event()

    def note(record):
        if getattr(record, "event", "") == "job_stuck":
            event.set()
        return True

    monkeypatch.setattr("clusterkit.locks.jobs.time_limit.logger.filters", [note])
    return event


@pytest.fixture
def watch_from(monkeypatch):
    """Start the clock of each run at a line; a busy machine may be slow to get there."""
    watch = RunWatchdog._watch

    def patch(line):
        async def watch_later(self, block):
            scope = self._watching
            await until(lambda: scope.cancel_called or self.probe().line == line)
            await watch(self, block)

        monkeypatch.setattr(RunWatchdog, "_watch", watch_later)

    return patch


def options(tmp_path):
    config = Config(stuck_after=0.05)
    return {**HERE, "store": str(tmp_path / DB), "config": config}


def test_a_task_of_asyncio_is_found_and_cancelled(tmp_path, caplog, warned, watch_from):
    async def task(run):
        await asyncio.Event().wait()

    async def main():
        async with aio.create_cluster("a", **options(tmp_path)) as node:
            job = await node.once("job", task)
            assert await asyncio.to_thread(warned.wait, 30)
            await job.cancel()
            limit = timedelta(seconds=0.3)
            job = await node.once(
                "b", task, attempts=1, ttl=100 * limit, time_limit=limit
            )
            with pytest.raises(JobFailed, match=f"time_limit.*{line_of(task, 1)}"):
                await job.wait()

    watch_from(line_of(task, 1))
    asyncio.run(main())
    assert warnings(caplog)[0]["at"] == line_of(task, 1)


@pytest.mark.parametrize("limit", [None, 0.05])
def test_a_thread_is_found_and_told_of_its_limit(
    tmp_path, caplog, warned, watch_from, limit
):
    def task(run):
        warned.wait(30)
        run.check()

    watch_from(line_of(task, 1))
    with blocking.create_cluster("a", **options(tmp_path)) as node:
        job = node.once("job", task, attempts=1, time_limit=limit)
        if limit is None:
            job.wait()
        else:
            with pytest.raises(JobFailed, match="time_limit"):
                job.wait()
    assert warnings(caplog)[0]["at"] == line_of(task, 1)
