"""Jobs through deploys and wrong clocks. The store's clock starts on the 14th at 22:13:20."""

from dataclasses import asdict
from datetime import timedelta, tzinfo

import pytest
import trio

from clusterkit.errors import JobFailed
from clusterkit.locks.jobs.progress import JobProgress
from clusterkit.locks.schedule import describe, parse_schedule
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.store.locks.jobs.runs import DB, Work
from tests.waiting import until

scenario = simulated(seeds=[0])
HOUR, DAY = 3600, 86_400


async def jump(sim, ahead, seconds=61):
    """Set the store's clock, and wait until each node has read it."""
    sim.store(DB).set_clock(ahead)
    await trio.sleep(seconds)


async def ran_once(sim, every="22:14"):
    work = Work()
    await (await work.on(sim, "old", every=every)).wait()
    await sim.stop("old")
    work.runs.clear()
    return work


@Promise("job-counts-missed")
@pytest.mark.parametrize(
    ("options", "first"),
    [
        ({"every": "23:00"}, "15 23:00"),
        ({"every": "22:14", "zone": "Etc/GMT+1"}, "15 22:14"),
        ({"every": "14 */6,22 * * *"}, "15 06:14"),  # the old run fits it, too
        ({"every": 6 * HOUR}, "15 06:00"),
    ],
)
@scenario
async def test_a_changed_schedule_counts_from_its_start(sim, options, first):
    work = await ran_once(sim)
    sim.store(DB).set_clock(3 * HOUR)
    await work.on(sim, "a", **options)
    await trio.sleep(1)
    await sim.stop("a")
    await work.on(sim, "b", **options)
    await trio.sleep(1)
    await sim.stop("b")
    assert work.runs == []
    sim.store(DB).set_clock(8.1 * HOUR if "06:" in first else 25.1 * HOUR)
    await (await work.on(sim, "c", **options)).wait()  # all were down at that time
    assert work.runs == [(first, 1, 0)]


@scenario
async def test_a_rollback_is_a_change_too(sim):
    work = await ran_once(sim, every=60)
    await work.on(sim, "new", every="12:00")
    await trio.sleep(1)
    await sim.stop("new")
    sim.store(DB).set_clock(HOUR)
    await (await work.on(sim, "back", every=60)).wait()
    assert work.runs == [("14 23:15", 1, 0)]


@Promise("job-runs-on-one-node")
@scenario
async def test_two_schedules_side_by_side_are_both_kept(sim):
    work = Work()
    await work.on(sim, "new", every="03:00")
    await trio.sleep(1)
    await work.on(sim, "old", every="02:00")
    await trio.sleep(1)
    for hours in (4, 5):
        await jump(sim, hours * HOUR, 90)  # a node distrusts a jump for 20 s
    await sim.stop("old")
    await trio.sleep(61)
    await sim.crash("new")
    sim.store(DB).set_clock(30 * HOUR)
    await (await work.on(sim, "later", every="03:00")).wait()
    assert work.runs == [("15 02:00", 1, 0), ("15 03:00", 1, 0), ("16 03:00", 1, 0)]


@Promise("old-data-opens")
@pytest.mark.parametrize(("every", "runs"), [("22:14", 1), ("23:00", 0)])
@scenario
async def test_progress_without_a_schedule_is_judged_by_its_due_time(sim, every, runs):
    work = await ran_once(sim)
    sim.store(DB).execute("delete from ck_state where kind = '_schedule'")
    sim.store(DB).set_clock(DAY)
    await work.on(sim, "a", every=every)
    await trio.sleep(5)
    assert len(work.runs) == runs


@Promise("job-runs-on-one-node")
@scenario
async def test_an_interrupted_run_of_the_old_schedule_is_finished(sim):
    work = Work(seconds=20)
    await work.on(sim, "old", every="22:14")
    await trio.sleep(41)
    await sim.stop("old")
    await (await work.on(sim, "new", every="03:00")).wait()
    assert work.runs == [("14 22:14", 1, 0), ("14 22:14", 2, 0)]


def test_a_zone_without_a_name_is_described_by_its_offsets():
    class Zone(tzinfo):
        def utcoffset(self, moment):
            return timedelta(hours=1 + (moment.month == 7))

        def dst(self, moment):
            return None

    assert describe(parse_schedule("02:00", Zone())) == "+0100/+0200 02:00:00"


@Promise("job-runs-on-one-node")
@Promise("shutdown-spares-job-attempt")
@pytest.mark.parametrize("end", ["stop", "cancel", "raise", "ignore"])
@scenario
async def test_only_failures_use_up_attempts(sim, end):
    attempts = []

    async def task(run):
        attempts.append(run.attempt)
        if run.attempt > 3:
            raise ValueError("no mail")
        if end == "raise":
            await until(lambda: not sim.nodes[host].is_ready)
            raise ConnectionError("the pool is closed")
        with trio.CancelScope(shield=end == "ignore"):
            await trio.sleep(15)
        await trio.sleep_forever()

    for number, host in enumerate("abc", 1):
        job = (await sim.start(host, store=DB)).once("job", task, ttl=3, attempts=2)
        await until(lambda number=number: len(attempts) == number)
        if end == "cancel":
            job.cancel()
        else:
            await sim.stop(host)
    began = sim.now
    with pytest.raises(JobFailed, match="no mail"):
        await (await sim.start("d", store=DB)).once("job", task, attempts=2).wait()
    assert attempts == [1, 2, 3, 4, 5]
    assert sim.now - began < 15  # the pauses, too, count only failures


@Promise("shutdown-spares-job-attempt")
@scenario
async def test_a_shutdown_spares_the_first_attempt_of_a_scheduled_run(sim):
    await (cut := Work(seconds=20)).on(sim, "a", every=HOUR, attempts=2)
    await sim.skip(2790)
    await until(lambda: cut.runs)
    await sim.stop("a")
    await (work := Work(failures=9)).on(sim, "b", every=HOUR, attempts=2)
    await sim.skip(600)
    assert work.runs == [("14 23:00", 2, 0), ("14 23:00", 3, 0)]


@Promise("job-runs-on-one-node", "shutdown-spares-job-attempt")
@scenario
async def test_a_shutdown_adds_no_attempt_to_the_next_due_time(sim):
    await (cut := Work(seconds=20)).on(sim, "a", every=HOUR, attempts=2)
    await sim.skip(2790)
    await until(lambda: cut.runs)
    await sim.stop("a")
    await sim.skip(HOUR)
    await (work := Work(failures=9)).on(sim, "b", every=HOUR, attempts=2)
    await sim.skip(600)
    assert work.runs == [("15 00:00", 1, 1), ("15 00:00", 2, 1)]


@Promise("job-counts-missed")
@scenario
async def test_an_interrupted_run_is_missed_if_the_next_is_due(sim):
    work = Work(seconds=20)
    await work.on(sim, "a", every=60)
    await trio.sleep(41)
    await sim.stop("a")
    sim.store(DB).set_clock(60)
    await (await work.on(sim, "b", every=60)).wait()
    assert work.runs == [("14 22:14", 1, 0), ("14 22:15", 1, 1)]


@pytest.mark.parametrize("every", [None, 5])
@scenario
async def test_an_offline_node_begins_runs_only_when_it_is_online(sim, every, caplog):
    work, node = Work(), await sim.start("a", store=DB)
    node.set_online(False)
    job = await work.on(sim, "a", every=every)
    await trio.sleep(70)
    assert work.runs == []
    assert "this node is offline" in caplog.text
    node.set_online(True)
    with trio.fail_after(1.1):
        await job.wait()


@Promise("job-runs-on-one-node")
@scenario
async def test_a_node_that_goes_offline_in_the_queue_leaves_the_run(sim):
    first, second, third = Work(seconds=20), Work(), Work()
    await first.on(sim, "a")
    await until(lambda: first.runs)
    job = await second.on(sim, "b")
    await trio.sleep(1)
    sim.nodes["b"].set_online(False)
    await third.on(sim, "c")
    await sim.crash("a")
    await job.wait()
    assert (second.done, third.done) == (0, 1)


@Promise("job-runs-on-one-node")
@pytest.mark.parametrize("every", [60, "* * * * *"])
@pytest.mark.parametrize("story", ["ran", "failed", "created", "rescheduled"])
@scenario
async def test_a_job_goes_on_after_the_clock_was_ahead(sim, every, story, caplog):
    work = Work(failures=2 * (story == "failed"))
    if story != "created":
        await work.on(sim, "a", every=every if story != "rescheduled" else "12:00")
        await trio.sleep(1)
    await jump(sim, 30 * DAY, seconds=0 if story == "created" else 45)
    job = await work.on(sim, "b", every=every)
    await trio.sleep(1)
    await jump(sim, 0, seconds=0)
    with trio.fail_after(135):
        await job.wait()
    due, _, missed = work.runs[-1]
    assert (due[:7], missed) == ("14 22:1", 0)
    assert "job_clock_went_back job=job" in caplog.text


@scenario
async def test_a_retry_from_a_clock_that_was_ahead_is_not_awaited(sim):
    node = await sim.start("a", store=DB)
    ahead = round((sim.wall() + DAY) * 1e6)
    progress = JobProgress(ahead, is_open=True, attempt=1, retry=ahead)
    await node.store.save_encoded(
        "_once", "job", 0, node.store.encode(asdict(progress))
    )
    with trio.fail_after(1):
        await node.once("job", print).wait()


@Promise("job-runs-on-one-node")
@pytest.mark.parametrize("back", [3 * HOUR, 400 * DAY])
@scenario
async def test_a_clock_that_is_behind_for_a_while_repeats_no_run(sim, back):
    work = Work()
    await (await work.on(sim, "a", every="22:14")).wait()
    await jump(sim, -back - 600)
    await jump(sim, 0)
    assert len(work.runs) == 1
