"""Work that kills its hosts is counted wherever it does so, and goes on after a rollback."""

from functools import partial

import pytest
import trio

from clusterkit import DurableEntity, Rejected, Undo, call, saga, task
from clusterkit.entities.failures import LONGEST_PAUSE, MAX_TRIES
from tests.durable.diaries import once
from tests.durable.failures.releases import DAY, HOUR, Release
from tests.durable.tasks.sagas import events
from tests.promises import Promise


async def nothing(*_) -> None:
    pass


class Mill(Release):
    """Its tasks run `script`, and the `init` of the key `k` runs `on_init`."""

    def __init__(self, sim, script=nothing):
        super().__init__(sim)
        self.on_init, self.seen, mill = nothing, [], self

        class Job(DurableEntity[int], kind="job"):
            idle = 2

            async def init(self):
                if self.key == "k":
                    await mill.on_init()

            @saga(public=True)
            async def flow(self, run) -> None:
                await script(self, run)

            @saga(public=True, undo=True)
            async def undone(self, run) -> None:
                await run.step("charge", nothing, undo=self.refund)
                raise Rejected("no")

            async def refund(self, _: Undo[None]) -> None:
                await mill.kill()
                mill.seen.append("refund")

            @task(durable=True, public=True, attempts=5)
            async def plain(self, run) -> None:
                await script(self, run)

            @flow.ended
            @undone.ended
            @plain.ended
            def ended(self, run):
                mill.seen.append(run.outcome)

            @call
            async def note(self):
                mill.seen.append("done")

            @call
            async def send(self, event):
                await self.node.entity(Job, "k").post(getattr(Job, event))

            @call
            async def plan(self):
                await self.remind("soon", after=30)

            async def handle_reminder(self, reminder):
                mill.seen.append("done")

        self.cls = Job

    async def start(self, event, key="k"):
        if not self.sim.nodes:
            await self.sim.start("a", entities=[self.cls], store="db")
        await self.node.entity(self.cls, key).post(getattr(self.cls, event))
        return self

    async def state(self):
        return {one["key"]: one["state"] for one in (await self.tasks())["tasks"]}["k"]


async def report(job, run, percent):
    async with run.turn():
        job.state = percent


@Promise("host-killing-work-held")
@once
async def test_a_step_that_reports_its_progress_is_held(sim):
    async def render(job, run) -> None:
        for percent in 10, 20:
            await report(job, run, percent)
        await mill.kill()

    mill = Mill(sim, lambda job, run: run.step("render", render, job, run))
    await mill.start("flow")
    await mill.live(1000)
    assert (mill.kills, await mill.state()) == (5, "stuck")


@Promise("only-crashes-use-attempts")
@once
async def test_a_plain_task_that_stores_its_position_outlasts_its_attempts(sim):
    async def copy(job, run):
        async with run.turn():
            position = job.state
        await report(job, run, position + 1)
        if position < 7:
            await mill.kill()

    mill = await Mill(sim, copy).start("plain")
    await mill.live(300, awake=300)
    assert (mill.kills, mill.seen) == (7, ["done"])


@Promise("stored-work-survives")
@Promise("host-killing-work-held")
@once
async def test_an_undo_that_kills_is_held_and_never_given_up(sim):
    mill = await Mill(sim).start("undone")
    await mill.live(1000)
    assert (mill.kills, await mill.state()) == (5, "stuck")
    await mill.live(90 * DAY)
    assert (mill.kills <= 13, mill.seen, await mill.state()) == (True, [], "stuck")
    mill.is_bad = False
    await mill.tasks("retry", of="job/k")
    await trio.sleep(1)
    assert mill.seen == ["refund", "failed"]


async def poisoned_init(sim, cause):
    """Return a mill whose `init` kills it when stored work starts the entity."""

    async def script(_, run):
        if cause == "alarm":
            await run.sleep("wait", 30)
        elif mill.is_bad:
            await trio.sleep_forever()

    mill = Mill(sim, script)
    events = {"post": "note", "reminder": "plan", "task": "plain"}
    await mill.start(events.get(cause, "flow"))
    await trio.sleep(10)
    mill.on_init, mill.seen = mill.kill, []
    if cause == "post":
        await mill.node.entity(mill.cls, "other").call(mill.cls.send, "note")
    else:
        await sim.restart("a")
    return mill


@Promise("host-killing-work-held")
@pytest.mark.parametrize("cause", ["post", "task", "alarm", "reminder"])
@once
async def test_an_init_that_kills_is_held_until_a_rollback(sim, cause):
    mill = await poisoned_init(sim, cause)
    for _ in range(12):
        is_paused = mill.kills < MAX_TRIES and cause != "reminder"
        await mill.live(900, awake=LONGEST_PAUSE + 5 if is_paused else 32)
        assert mill.kills <= MAX_TRIES + 5
    assert mill.kills >= MAX_TRIES
    mill.is_bad = False
    await trio.sleep(LONGEST_PAUSE)  # a skip does not count as the time of a host
    await mill.live(12 * HOUR, awake=32, skip=3 * HOUR)
    assert mill.seen == ["done"]
    assert not sim.store("db").execute("select 1 from ck_answer where id like 's%'")


@Promise("failing-work-backs-off")
@once
async def test_a_held_init_is_logged_and_a_call_ends_its_pause(sim, caplog):
    mill = await poisoned_init(sim, "post")
    while mill.kills < 9:
        await mill.live(10, awake=10)
    await mill.live(5, awake=5)
    error = events(caplog, "posts_wait")[-1].fields["error"]
    assert "HostDied" in error
    assert "init" in error
    mill.is_bad = False
    await mill.node.entity(mill.cls, "k").call(mill.cls.note)
    await trio.sleep(10)  # the entity goes idle
    await mill.node.entity(mill.cls, "other").call(mill.cls.send, "note")
    await trio.sleep(3)
    assert mill.seen == ["done"] * 3


@once
async def test_an_init_that_raises_is_no_death(sim):
    async def fail():
        raise KeyError

    mill = await poisoned_init(sim, "saga")
    mill.on_init, mill.is_bad = fail, False
    await trio.sleep(300)
    mill.on_init = nothing
    await trio.sleep(32)
    assert mill.seen == ["done"]


@pytest.mark.parametrize("cause", ["alarm", "post", "task"])
@once
async def test_a_slow_init_is_not_held_for_deaths_that_come_without_it(sim, cause):
    mill = await poisoned_init(sim, cause)
    mill.on_init = partial(trio.sleep, 5)
    for _ in range(MAX_TRIES + 3):
        await trio.sleep(4)
        await sim.crash("a")
        await sim.skip(LONGEST_PAUSE)
        await sim.restart("a")
    mill.is_bad = False
    await trio.sleep(20)
    assert mill.seen == ["done"]


@once
async def test_a_shutdown_during_init_is_no_death(sim):
    async def hang():
        begun.set()
        await trio.sleep_forever()

    mill, begun = await poisoned_init(sim, "task"), trio.Event()
    mill.on_init = hang
    await begun.wait()
    counts = "select 1 from ck_answer where id like '%init'"
    assert sim.store("db").execute(counts)
    await sim.stop("a")
    assert not sim.store("db").execute(counts)
