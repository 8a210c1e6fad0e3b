"""A saga that kills its hosts is held, and the tasks beside it finish."""

import shlex

import pytest
import trio

from clusterkit import Config, DurableEntity, Limit, call, saga, task
from clusterkit.sagas import quarantine
from clusterkit.testing import simulated
from tests.durable.diaries import once
from tests.durable.failures.releases import DAY, HOUR, Release
from tests.durable.tasks.sagas import events
from tests.promises import Promise


class Jobs(Release):
    """Each task runs `script`, and its hook notes how it has ended."""

    def __init__(self, sim, script):
        super().__init__(sim)
        self.ends, self.ended_at, jobs = {}, {}, self

        class Job(DurableEntity[int], kind="job"):
            idle = 5

            @saga(public=True)
            async def flow(self, run) -> None:
                await script(self.key, run)

            @task(durable=True, public=True, attempts=5)
            async def plain(self, run) -> None:
                await script(self.key, run)

            @flow.ended
            @plain.ended
            async def ended(self, run):
                if run.outcome == "cancelled" and self.key == "hook":
                    await jobs.kill()
                error = run.error and type(run.error).__name__
                jobs.ends[self.key] = error or run.outcome
                jobs.ended_at[self.key] = sim.now

            @call
            async def abort(self):
                await self.flow.cancel()

        self.cls = Job

    async def start(self, **config):
        options = {"entities": [self.cls], "store": "db", "config": Config(**config)}
        await self.sim.start("a", **options)
        return self

    async def post(self, *keys, event="flow"):
        for key in keys:
            await self.node.entity(self.cls, key).post(getattr(self.cls, event))

    async def listed(self):
        return {one["key"]: one for one in (await self.tasks())["tasks"]}

    @property
    def room(self):
        return self.node._optional.entities.durables.room


@Promise("host-killing-work-held")
@once
async def test_it_shows_its_cause_and_at_last_waits_for_a_retry(sim, caplog):
    jobs = await Jobs(sim, lambda _, run: run.step("s", jobs.kill)).start()
    await jobs.post("k")
    await jobs.live(1000)
    held = (await jobs.listed())["k"]
    assert (jobs.kills, held["state"]) == (5, "stuck")
    assert held["step"]["error"].startswith("HostDied")
    assert held["step"]["next_try"]
    [logged] = events(caplog, "task_stuck")
    assert "`tasks retry --of job/k`" in logged.getMessage()
    await jobs.live(90 * DAY)
    kills, jobs.is_bad = jobs.kills, False
    await jobs.live(90 * DAY)
    assert 10 <= kills <= 13
    assert (jobs.ends, (await jobs.listed())["k"]["step"]["next_try"]) == ({}, None)
    assert jobs.node._optional.entities.durables.task_recoveries["job"].stuck_count[0]
    await jobs.tasks("retry", of="job/k")
    await trio.sleep(1)
    assert jobs.ends == {"k": "done"}


@once
async def test_the_logged_command_ends_the_pause_of_a_suspect(sim, caplog):
    jobs = await Jobs(sim, lambda _, run: run.step("s", jobs.kill)).start()
    await jobs.post("o'neil 1")
    await jobs.live(120, awake=120)
    remedy = events(caplog, "task_suspected")[-1].fields["remedy"]
    *command, entity = shlex.split(remedy.split("`")[1])
    assert (jobs.kills, command) == (4, ["tasks", "retry", "--of"])
    jobs.is_bad = False
    await jobs.tasks("retry", of=entity)
    await trio.sleep(1)
    assert jobs.ends == {"o'neil 1": "done"}


@Promise("host-killing-work-held")
@once
async def test_no_restart_tries_it_and_a_cancel_ends_it(sim):
    jobs = await Jobs(sim, lambda _, run: run.step("s", jobs.kill)).start()
    await jobs.post("k")
    await jobs.live(800)
    for _ in range(3):
        await sim.restart("a")
        await jobs.live(30)
    await jobs.post("k", event="abort")
    await jobs.live(5)
    assert (jobs.kills, jobs.ends) == (5, {"k": "cancelled"})


@Promise("host-killing-work-held")
@once
async def test_the_hook_of_a_cancelled_saga_is_held(sim):
    jobs = await Jobs(sim, lambda _, run: run.sleep("s", DAY)).start()
    await jobs.post("hook")
    await trio.sleep(1)
    await jobs.post("hook", event="abort")
    await jobs.live(1000)
    jobs.is_bad = False
    assert (jobs.kills, (await jobs.listed())["hook"]["state"]) == (5, "stuck")
    await jobs.live(HOUR)
    assert jobs.ends == {"hook": "cancelled"}


@pytest.mark.parametrize("event", ["flow", "plain"])
@pytest.mark.parametrize("limit", [None, Limit("ten", concurrency=10)], ids=bool)
@simulated(seeds=[5])
async def test_a_backlog_passes_a_culprit(sim, event, limit):
    """The queue and the quarantine share the places, and none is lost."""

    async def work(key) -> None:
        working.add(token := (jobs.kills, key))
        try:
            assert sum(kills == jobs.kills for kills, _ in working) <= 12
            await trio.sleep(2 if key == "culprit" else 4)
            if key == "culprit":
                await jobs.kill()
        finally:
            working.discard(token)

    working, keys = set(), [f"k{n}" for n in range(60)]
    jobs = Jobs(sim, lambda key, run: run.step("s", work, key, limit=limit))
    await jobs.start(max_tasks=12)
    await jobs.post(*keys[:5], "culprit", *keys[5:], event=event)
    with trio.fail_after(HOUR):  # a bystander may sit out several pauses of a suspect
        while jobs.kills < 5 or len(jobs.ends) < len(keys) + (event == "plain"):
            await jobs.live(50, awake=50)
    assert jobs.kills == 5
    gave_up = {"culprit": "TaskGaveUp"} if event == "plain" else {}
    assert jobs.ends == dict.fromkeys(keys, "done") | gave_up
    assert repr(jobs.room) == "<TaskRoom places=0 queued=0>"
    assert repr(jobs.room.quarantine) == "<Quarantine 0 of 1>"


async def suspects(sim, keys, event="flow"):
    """Return tasks that have each lost three hosts, and wait for `release`."""

    async def work(key) -> None:
        jobs.running.add(key)
        try:
            await jobs.releases.setdefault(key, trio.Event()).wait()
        finally:
            jobs.running.discard(key)

    jobs = await Jobs(sim, lambda key, run: run.step("s", work, key)).start()
    jobs.running, jobs.releases = set(), {}
    await jobs.post(*keys, event=event)
    for _ in range(3):
        while len(jobs.running) < len(keys):
            await trio.sleep(1)
        await sim.crash("a")
        await sim.restart("a")
    await trio.sleep(130)
    return jobs


@once
async def test_suspects_are_queued_and_other_tasks_pass_them(sim, caplog):
    jobs = await suspects(sim, "abcdefg")
    [first] = jobs.running
    assert jobs.room.queued == {"job": 6}
    assert "bound=quarantine" in events(caplog, "tasks_queued")[-1].getMessage()
    await jobs.post("new")
    await trio.sleep(1)
    assert jobs.running == {first, "new"}
    jobs.releases[first].set()  # progress makes room for one more
    await trio.sleep(1)
    assert len(jobs.running - {"new"}) == 2
    waiting = min(set("abcdefg") - jobs.running - {first})
    await jobs.post(waiting, event="abort")
    await jobs.live(610)  # and so do ten minutes
    assert jobs.ends == {first: "done", waiting: "cancelled"}
    assert len(jobs.running - {"new"}) == 5


@Promise("only-crashes-use-attempts")
@once
async def test_suspects_move_with_their_keys_and_lose_no_attempt(sim):
    jobs = await suspects(sim, "abcdef", "plain")
    await sim.start("b", seeds=[jobs.node.address], entities=[jobs.cls], store="db")
    await trio.sleep(30)
    await sim.stop("b")
    await trio.sleep(30)
    assert len(jobs.running) == 1
    for key in "abcdef":
        jobs.releases[key].set()
    await trio.sleep(70)
    assert jobs.ends == dict.fromkeys("abcdef", "done")
    assert not jobs.room.has_suspect_at_risk


async def beside_a_suspect(sim):
    """Return a held saga, and an endless task that has lost three hosts and is on trial."""

    async def script(key, run):
        await (run.step("s", jobs.kill) if key == "k" else jobs.release.wait())

    jobs = await Jobs(sim, script).start()
    jobs.release = trio.Event()
    await jobs.post("k")
    await jobs.live(800)
    await jobs.post("long", event="plain")
    for attempt in range(1, 5):
        while (await jobs.listed()).get("long", {}).get("attempt") != attempt:
            await trio.sleep(1)
        if attempt < 4:
            await sim.restart("a")
    return jobs


@Promise("stored-work-survives")
@pytest.mark.parametrize("end", ["trial", "progress", "retry"])
@once
async def test_it_waits_for_the_trial_of_a_task_that_could_give_up(
    sim, end, monkeypatch
):
    monkeypatch.setattr(quarantine, "TRIAL", 2 * HOUR)
    jobs = await beside_a_suspect(sim)
    await jobs.live(HOUR, skip=600)
    assert (jobs.kills, jobs.ends) == (5, {})
    assert (await jobs.listed())["k"]["state"] == "stuck"
    jobs.is_bad = False
    if end == "retry":
        await jobs.tasks("retry", of="job/k")
        await jobs.live(10)
        assert not jobs.ends  # it waits in the quarantine
    if end != "trial":
        jobs.release.set()
    await jobs.live({"retry": 10, "progress": 700, "trial": HOUR + 700}[end], skip=300)
    assert jobs.ends["k"] == "done"


@once
async def test_its_tries_do_not_make_an_endless_task_give_up(sim):
    jobs = await beside_a_suspect(sim)
    await jobs.live(DAY)
    assert (jobs.kills > 7, jobs.ends) == (True, {})
