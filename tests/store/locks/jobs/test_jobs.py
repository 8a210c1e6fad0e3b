"""Jobs in virtual time. The store's clock starts on 2023-11-14 at 22:13:20 UTC."""

from datetime import UTC, datetime, time, timedelta
from inspect import signature
from math import inf, nan

import pytest
import trio

from clusterkit import aio, blocking
from clusterkit.errors import ConfigError, JobFailed, NodeDown
from clusterkit.locks.jobs.progress import JobProgress
from clusterkit.locks.schedule import as_datetime, parse_schedule
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.store.locks.jobs.runs import DB, Work
from tests.store.nodes import together
from tests.waiting import until

scenario = simulated(seeds=[0])


@Promise("job-runs-on-one-node")
@scenario
async def test_one_node_runs_it_by_the_clock_of_the_store(sim):
    work = Work()
    sim.set_clock("a", 7200)
    sim.set_clock("b", -7200)
    jobs = [await work.on(sim, h, every="23:14", zone="Europe/Berlin") for h in "ab"]
    assert await together(*(job.wait() for job in jobs)) == [None, None]
    assert 40 <= sim.now < 40.2
    sim.store(DB).set_clock(-30)
    await trio.sleep(130)
    assert work.runs == [("14 23:14", 1, 0)]
    sim.store(DB).set_clock(86_400)
    await jobs[0].wait()
    assert work.runs[1:] == [("15 23:14", 1, 0)]


@Promise("job-counts-missed")
@pytest.mark.parametrize("every", ["00:00", time(0), 86_400, timedelta(days=1)])
@scenario
async def test_missed_runs_are_told_but_none_before_the_first_start(sim, every):
    work = Work()
    await work.on(sim, "a", every=every)
    await trio.sleep(1)
    await sim.stop("a")
    sim.store(DB).set_clock(3 * 86_400)
    await work.on(sim, "b", every=every)
    await trio.sleep(5)
    assert work.runs == [("17 00:00", 1, 2)]


@Promise("job-runs-on-one-node")
@scenario
async def test_a_run_that_others_did_before_the_first_answer_counts(sim):
    work = Work()
    jobs = [await work.on(sim, host, every="22:14") for host in "ab"]
    sim.store(DB).down("b")
    await jobs[0].wait()
    sim.store(DB).up()
    with trio.fail_after(5):
        await jobs[1].wait()


@Promise("job-runs-on-one-node")
@scenario
async def test_a_migration_runs_one_time_ever(sim):
    work = Work(seconds=5)
    for job in [await work.on(sim, host) for host in "ab"]:
        await job.wait()
        assert work.done == 1
    await (await work.on(sim, "c")).wait()
    await (await work.on(sim, "a")).wait()
    assert len(work.runs) == 1
    _, data = await sim.nodes["a"].store.load_encoded("_once", "job")
    stored = sim.nodes["a"].store.decode("_once", "job", data)
    assert " ".join(stored) == "due is_open attempt token retry missed ended error"


@Promise("job-runs-on-one-node")
@Promise("shutdown-spares-job-attempt")
@pytest.mark.parametrize("attempts", [1, 2])
@pytest.mark.parametrize("end", ["crash", "stop", "cancel"])
@scenario
async def test_an_interrupted_run_begins_again_if_it_may(sim, end, attempts):
    work = Work(seconds=8)
    first = await work.on(sim, "a", attempts=attempts)
    await until(lambda: work.runs)
    second = await work.on(sim, "b", attempts=attempts)
    if end == "cancel":
        first.cancel()
    else:
        await getattr(sim, end)("a")
    left, outcome = await together(first.wait(), second.wait())
    assert isinstance(left, JobFailed)
    assert [attempt for _, attempt, _ in work.runs] == [1, 2][:attempts]
    assert work.done == attempts - 1
    assert outcome is None if attempts == 2 else "interrupted" in str(outcome)


@Promise("job-runs-on-one-node")
@Promise("job-counts-missed")
@scenario
async def test_a_task_that_raises_is_retried_and_given_up(sim, caplog):
    work = Work(failures=3)
    jobs = [await work.on(sim, host, every=60) for host in "ab"]
    for error in await together(*(job.wait() for job in jobs)):
        assert "given up: ValueError: no mail" in str(error)
    assert 70 < sim.now < 71
    await jobs[0].wait()
    assert work.runs == [*(("14 22:14", n, 0) for n in (1, 2, 3)), ("14 22:15", 1, 1)]
    assert sum(bool(record.exc_info) for record in caplog.records) == 3


@Promise("job-runs-on-one-node")
@scenario
async def test_three_crashes_use_up_the_attempts(sim):
    work = Work(seconds=100)
    for number, host in enumerate("abc", 1):
        await work.on(sim, host, every="22:14")
        await until(lambda number=number: len(work.runs) == number)
        await sim.crash(host)
    with pytest.raises(JobFailed, match="attempt 3 was interrupted"):
        await (await work.on(sim, "d", every="22:14")).wait()
    assert work.runs == [("14 22:14", n, 0) for n in (1, 2, 3)]


@Promise("job-runs-on-one-node")
@pytest.mark.parametrize("node", [aio.AioNode, blocking.BlockingNode])
def test_each_front_has_three_attempts(node):
    assert signature(node.once).parameters["attempts"].default == 3


@Promise("job-counts-missed")
@pytest.mark.parametrize("every", [86_400, "00:00", "0 0 * * *"])
def test_a_due_time_is_missed_from_the_moment_of_the_next(every):
    day, schedule = 86_400 * 10**6, parse_schedule(every, None)
    done = JobProgress(20_000 * day, attempt=1)
    for late, days in (4 * day - 1, 3), (4 * day, 4):
        run = done.begun(schedule, 0, now := done.due + late, 1)
        assert (run.due, run.missed) == (done.due + days * day, days - 1)
        assert run.begun(schedule, 0, now, 2).missed == days - 1
        for ended, missed in (
            (run, days),
            (run.given_up("no"), days),
            (run.succeeded(), 0),
        ):
            assert ended.begun(schedule, 0, now + day, 2).missed == missed


@scenario
async def test_a_migration_that_was_given_up_starts_anew(sim):
    work = Work(failures=1)
    with pytest.raises(JobFailed):
        await (await work.on(sim, "a", attempts=1)).wait()
    await (await work.on(sim, "a", attempts=1)).wait()
    assert work.done == 1


@Promise("job-runs-on-one-node")
@scenario
async def test_work_that_ends_in_an_outage_is_not_repeated(sim):
    work = Work(seconds=1)
    job = await work.on(sim, "a")
    await until(lambda: work.runs)
    sim.store(DB).down()
    await trio.sleep(20)
    sim.store(DB).up()
    await job.wait()
    assert len(work.runs) == 1


@scenario
async def test_a_shutdown_lets_a_short_run_finish_and_begins_none(sim):
    work = Work(seconds=2)
    await work.on(sim, "a", every=1)
    await until(lambda: work.runs)
    await sim.nodes["a"].shutdown()
    await trio.sleep(5)
    assert len(work.runs) == work.done == 1
    with pytest.raises(NodeDown):
        await work.on(sim, "a")


@scenario
async def test_a_job_may_shut_its_node_down(sim):
    node = await sim.start("a", store=DB)
    await node.once("job", lambda _: node.shutdown()).wait()


@scenario
async def test_a_panic_of_the_task_does_not_end_the_node(sim):
    class Panic(BaseException):
        pass

    async def task(run):
        raise Panic

    node = await sim.start("a", store=DB)
    with pytest.raises(JobFailed, match=r"given up: .*Panic"):
        await node.once("job", task, attempts=1).wait()


@scenario
async def test_an_error_during_cancellation_does_not_end_the_node(sim, caplog):
    async def task(run):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            job.cancel()
            raise ValueError("no mail")

    node = await sim.start("a", store=DB)
    job = node.once("job", task)
    with pytest.raises(JobFailed, match="cancelled"):
        await job.wait()
    await node.once("job", lambda _: None).wait()
    assert "job_failed" in caplog.text


@scenario
async def test_bad_input_is_refused_at_once(sim):
    async def generator(run):
        yield

    node = await sim.start("a", store=DB)
    node.once("taken", print, every="02:00")
    bad = {
        "name": ["", 3, "taken"],
        "task": [None, "02:00", lambda: None, generator, lambda _: (yield)],
        "every": ["24:00", "2", "02:60", "", 0, -1, nan, inf, True, timedelta(0), []],
        "zone": ["Mars/Olympus", "", "Europe", "../x", 1],
        "attempts": [0, 1.5, None],
        "ttl": [0],
        "time_limit": [0, -1, nan, "3", True],
    }
    cases = [{key: value} for key, values in bad.items() for value in values]
    cases += [{"every": e, "zone": "UTC"} for e in (5, None, time(2, tzinfo=UTC))]
    for case in cases:
        with pytest.raises(ConfigError):
            node.once(**{"name": "x", "task": print, "every": "02:00", **case})


@Promise("job-counts-missed")
@pytest.mark.parametrize(
    ("zone", "start", "expected"),
    [
        ("Europe/Berlin", "2024-03-30", "30 02:30+0100, 31 03:30+0200, 01 02:30+0200"),
        ("Europe/Berlin", "2024-10-26", "26 02:30+0200, 27 02:30+0200, 28 02:30+0100"),
        ("Pacific/Apia", "2011-12-29", "29 02:30-1000, 31 02:30+1400, 01 02:30+1400"),
    ],
)
def test_a_time_of_day_is_due_once_a_day_when_clocks_change(zone, start, expected):
    daily = parse_schedule("02:30", zone)
    moments = [int(datetime.fromisoformat(f"{start}T00:00Z").timestamp()) * 10**6]
    for _ in range(3):
        moments.append(daily.next_after(moments[-1]))
    shown = [f"{as_datetime(m, daily.zone):%d %H:%M%z}" for m in moments[1:]]
    assert ", ".join(shown) == expected
    assert daily.catch_up(moments[0], moments[3]) == (moments[3], 3)
