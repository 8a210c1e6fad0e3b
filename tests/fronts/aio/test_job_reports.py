"""What users of other systems have reported of scheduled jobs, on real nodes."""

import asyncio
import sys
import threading
from datetime import UTC, datetime
from importlib import import_module

import pytest
import trio
from asgiref.sync import ThreadSensitiveContext, async_to_sync, sync_to_async
from dateutil import tz

from clusterkit import aio, blocking, call
from clusterkit.errors import JobFailed
from clusterkit.locks.jobs.runner import JobRunner
from clusterkit.locks.schedule import as_moment, as_text, parse_schedule
from tests.fronts.aio.running import HERE, on_asyncio


@pytest.fixture
def options(tmp_path):
    return {**HERE, "store": str(tmp_path / "jobs.db")}


def test_restarts_more_frequent_than_a_job_neither_starve_nor_repeat_it(options):
    """github.com/celery/django-celery-beat/issues/634 and github.com/celery/celery/issues/2746"""
    runs = []
    while len(runs) < 2:
        with blocking.create_cluster("a", **options) as node:
            node.once("job", lambda run: runs.append(run.due), every=1)
            node.once(f"at {datetime.now(UTC)}", id).wait()
    assert runs[0] < runs[1]


@pytest.mark.parametrize(
    "zone", ["Europe/Berlin", tz.gettz("Europe/Berlin")], ids=["name", "dateutil"]
)
def test_due_times_where_the_clocks_jump(zone):
    """github.com/agronholm/apscheduler/issues/1059 and 1021"""

    def times(every, *day):
        schedule = parse_schedule(every, zone)
        due = as_moment(datetime(2026, *day, tzinfo=UTC))
        return [as_text(due := schedule.next_after(due))[8:16] for _ in range(3)]

    assert times("02:30", 3, 29) == ["29T01:30", "30T00:30", "31T00:30"]
    assert times("02:30", 10, 25) == ["25T00:30", "26T01:30", "27T01:30"]
    assert times("30 * * * *", 10, 25) == ["25T00:30", "25T01:30", "25T02:30"]


def test_a_command_that_exits_ends_only_its_run(options):
    with blocking.create_cluster("a", **options) as node:
        with pytest.raises(JobFailed, match=r"sys.exit\(2\)"):
            node.once("bad", lambda run: sys.exit(2), attempts=1).wait()
        node.once("good", lambda run: sys.exit(0), attempts=1).wait()


@on_asyncio
async def test_a_generator_behind_a_wrapper_is_no_success(options):
    def plain():
        yield

    async def awaiting():
        yield

    async with aio.create_cluster("a", **options) as node:
        job = await node.once("a", lambda run: awaiting(), attempts=1)
        with pytest.raises(JobFailed, match="generator"):
            await job.wait()
        once = node.blocking.once
        job = await asyncio.to_thread(once, "b", lambda run: plain(), attempts=1)
        with pytest.raises(JobFailed, match="generator"):
            await asyncio.to_thread(job.wait)


def test_jobs_do_not_queue_for_the_forty_threads_of_trio(options):
    """github.com/django/asgiref/pull/282"""
    barrier = threading.Barrier(41, timeout=20)
    with blocking.create_cluster("a", **options) as node:
        jobs = [
            node.once(str(n), lambda run: barrier.wait(), attempts=1) for n in range(41)
        ]
        for job in jobs:
            job.wait()
    assert not barrier.broken


@pytest.mark.usefixtures("run_in")
@on_asyncio
async def test_a_job_outlives_the_loop_that_started_it(options, monkeypatch):
    """github.com/django/asgiref/pull/562"""
    loop, ran = asyncio.get_running_loop(), asyncio.Event()
    closed, run_job = threading.Event(), JobRunner.run

    async def run_after_the_close(runner):
        await trio.to_thread.run_sync(closed.wait, 30)
        await run_job(runner)

    monkeypatch.setattr(JobRunner, "run", run_after_the_close)

    async def task(run):
        if asyncio.get_running_loop() is loop:
            ran.set()

    async with aio.create_cluster("a", **options) as node:
        await asyncio.to_thread(asyncio.run, node.once("job", task, every=0.1))
        closed.set()
        assert await asyncio.wait_for(ran.wait(), 20)


@pytest.mark.usefixtures("run_in")
@on_asyncio
async def test_a_hook_that_a_closing_loop_has_dropped_fails(options, monkeypatch):
    monkeypatch.setattr("clusterkit.aio.from_trio.CLOSE_POLL", 0.01)
    dropped = threading.Event()

    class Closing(asyncio.SelectorEventLoop):
        """Gets the hook in its last pass, and so never begins it."""

        def call_soon_threadsafe(self, callback, *args, **kwargs):
            if getattr(callback, "__qualname__", "") == "_AsyncioCall._start":
                return dropped.set()
            return super().call_soon_threadsafe(callback, *args, **kwargs)

    async def view():
        job = await node.once("job", asyncio.sleep, attempts=1)
        assert await asyncio.to_thread(dropped.wait, 30)
        return job

    def request():
        with asyncio.Runner(loop_factory=Closing) as runner:
            return runner.run(view())

    async with aio.create_cluster("a", **options) as node:
        job = await asyncio.to_thread(request)
        with pytest.raises(JobFailed, match="closed"):
            await asyncio.wait_for(job.wait(), 20)


class Queries(aio.Entity, kind="queries"):
    @call
    async def thread(self):
        return await sync_to_async(threading.get_ident)()


class Plain(aio.GenServer):
    @call
    async def thread(self):
        return await sync_to_async(threading.get_ident)()


@pytest.mark.parametrize("has_sync_middleware", [False, True])
@on_asyncio
async def test_what_a_view_of_django_starts_can_query_later(
    options, has_sync_middleware
):
    """github.com/django/asgiref/issues/526 and 348"""
    import_module("django.db")
    query, answered, threads = sync_to_async(threading.get_ident), asyncio.Event(), []

    async def task(run):
        await answered.wait()
        threads.append(await query())

    async def view():
        own = await query()
        actor = await node.start("plain", Plain)
        threads.append(await asyncio.wait_for(entity.call(Queries.thread), 30))
        job = await node.once("job", task, attempts=1)
        assert await query() == own
        return actor, job

    async with aio.create_cluster("a", entities=[Queries], **options) as node:
        entity = node.entity(Queries, 1)
        async with ThreadSensitiveContext():
            wrapped = sync_to_async(lambda: async_to_sync(view)())
            actor, job = await (wrapped if has_sync_middleware else view)()
        answered.set()
        threads += await entity.call(Queries.thread), await actor.call(Plain.thread)
        await job.wait()
    assert threads == [await query()] * 4
