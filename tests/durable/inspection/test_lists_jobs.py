"""`jobs` in virtual time. The store's clock starts on 2023-11-14 at 22:13:20 UTC."""

import pytest
import trio

from clusterkit.errors import JobFailed, Rejected
from clusterkit.locks.jobs.rows import REPEATED
from clusterkit.testing import simulated
from tests.durable.inspection.listing import DB, shown, start, typed
from tests.marks import few_seeds
from tests.waiting import until

scenario = simulated(seeds=[0])


class Work:
    """A task that notes its runs."""

    def __init__(self, seconds=0, failures=0):
        self.runs, self.seconds, self.failures = [], seconds, failures

    async def __call__(self, run):
        self.runs.append((f"{run.due:%d %H:%M}", run.attempt, run.missed))
        await trio.sleep(self.seconds)
        if len(self.runs) <= self.failures:
            raise ValueError("no mail")


async def job_of(sim, line="jobs"):
    [job] = (await typed(sim, line))["jobs"]
    return job


@scenario
async def test_a_job_runs_now_on_one_node_and_keeps_its_schedule(sim, caplog):
    work = Work(seconds=5)
    await start(sim, "a")
    for name in "bc":
        node = await start(sim, name)
        job = node.once("mail", work, every="23:15", zone="Europe/Berlin")
    await trio.sleep(1)
    assert await shown(sim, "jobs") == (
        "NAME  STATE    EVERY                   LAST  NEXT                  MISSED  NODES\n"
        "mail  waiting  Europe/Berlin 23:15:00  -     2023-11-14T22:15:00Z       0  b, c"
    )
    assert await shown(sim, "jobs run mail") == "mail is due now; it runs on b or c"
    await until(lambda: work.runs, 1)
    running = await job_of(sim)
    assert (running["state"], running["holder"] in "bc") == ("running", True)
    for action in ("run", "reset"):
        with pytest.raises(Rejected, match=f"is running on {running['holder']}"):
            await typed(sim, f"jobs {action} mail")
    await job.wait()
    await sim.skip(120)
    assert work.runs == [("14 23:13", 1, 0), ("14 23:15", 1, 0)]
    [record] = [r for r in caplog.records if r.msg.startswith("job_made_due")]
    assert record.fields["client"].startswith("client-")
    assert "@" in record.fields["user"]


@scenario
async def test_a_runner_that_is_not_woken_follows_within_a_minute(sim):
    work = Work()
    await start(sim, "a")
    (await sim.start("apart", store=DB, ring="other")).once("mail", work, every=86_400)
    await trio.sleep(1)
    assert "it runs when a node has it" in await shown(sim, "jobs run mail")
    assert (await job_of(sim, "jobs run mail"))["state"] == "due"
    await trio.sleep(60)
    assert work.runs == [("14 22:13", 1, 0)]


@scenario
async def test_run_ends_a_pause_and_reset_forgets_the_failures(sim):
    work = Work(failures=2)
    job = (await start(sim, "a")).once("mail", work, every=300, attempts=2)
    await trio.sleep(1)
    await typed(sim, "jobs run mail")
    await trio.sleep(1)
    assert "retrying (attempt 2)  5 min" in await shown(sim, "jobs")
    await typed(sim, "jobs run mail")
    await trio.sleep(1)
    assert work.runs == [("14 22:13", 1, 0), ("14 22:13", 2, 0)]
    assert (await shown(sim, "jobs")).endswith("1  a\n\nmail: ValueError: no mail")
    assert await shown(sim, "jobs reset mail") == (
        "mail is reset; its next run is at 2023-11-14T22:15:00Z"
    )
    await sim.skip(60)
    await job.wait()
    assert work.runs[2:] == [("14 22:15", 1, 0)]


@scenario
async def test_run_leaves_an_overdue_job_its_missed_times(sim):
    work, node = Work(), await start(sim, "a")
    job = node.once("mail", work, every=3600)
    await trio.sleep(1)
    job.cancel()
    await sim.skip(3 * 3600)
    overdue = await job_of(sim, "jobs run mail")
    assert (overdue["state"], overdue["nodes"]) == ("due", [])
    await node.once("mail", work, every=3600).wait()
    assert work.runs == [("15 01:00", 1, 2)]


@scenario
async def test_only_a_reset_repeats_a_job_without_a_schedule(sim):
    work, node = Work(failures=1), await start(sim, "a")
    with pytest.raises(JobFailed):
        await node.once("migrate", work, attempts=1).wait()
    assert (await job_of(sim))["state"] == "given_up"
    await node.once("migrate", work).wait()
    with pytest.raises(Rejected, match="runs one time, and is over"):
        await typed(sim, "jobs run migrate")
    assert (await job_of(sim))["state"] == "done"
    assert (await job_of(sim, "jobs reset migrate"))["state"] == "due"
    for _ in range(2):
        await node.once("migrate", work).wait()
    assert len(work.runs) == 3


@few_seeds
async def test_changes_never_repeat_or_overlap_a_run(sim):
    dues, running, changes = [], [], 0

    async def task(run):
        dues.append(run.due)
        running.append(run.token)
        await trio.sleep(sim.rng.uniform(0, 2))
        assert running == [run.token]
        running.clear()

    for name in "ab":
        (await start(sim, name)).once("mail", task, every=5)
    for _ in range(15):
        await trio.sleep(sim.rng.uniform(0.1, 2))
        try:
            await typed(sim, f"jobs {sim.rng.choice(['run', 'run', 'reset'])} mail")
            changes += 1
        except Rejected as error:
            assert "is running" in str(error)  # noqa: PT017
    assert changes > 5
    assert len(dues) > 8
    assert dues == sorted(set(dues))


@scenario
async def test_odd_rows_and_absent_members_are_named(sim):
    node = await start(sim, "a")
    await start(sim, "b")
    await sim.stop("b")
    await node.once("both", Work()).wait()
    await trio.sleep(1)
    node.once("both", Work(), every="0 8 * * mon")
    data = node.store.encode({"due": 1, "of_a_later_release": True})
    await node.store.save_encoded(REPEATED, "later", 0, data)
    await trio.sleep(1)
    found = await typed(sim, "jobs")
    both, later = found["jobs"]
    assert (both["every"], both["next"]) == (
        "UTC 0 8 * * MON",
        "2023-11-20T08:00:00+00:00",
    )
    assert (later["state"], found["unanswered"]) == ("unreadable", ["b"])
    for line, text in {
        "jobs reset later": "upgrade clusterkit",
        "jobs run bot": "the store has no job 'bot'",
        "jobs run": "say which job to run",
        "jobs run both --prefix b": "not both",
        "jobs --limit 1001": "--limit must be 1 to 1000",
        "jobs --after a/b": "names no page",
        "jobs --after %00": "NUL",
    }.items():
        with pytest.raises(Rejected, match=text):
            await typed(sim, line)
