"""A job that is an actor's marked method runs from that actor's mailbox."""

from __future__ import annotations

import asyncio  # noqa: TID251 - most tests run on both loops
from dataclasses import dataclass
from unittest.mock import patch

import pytest
import trio

from clusterkit import Entity, GenServer, StatefulEntity, aio, call, cast
from clusterkit.errors import JobFailed, RemoteFault
from clusterkit.locks.jobs.runner import JobRunner
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.waiting import until

once = simulated(seeds=[0])


async def done(result):
    return await result if hasattr(result, "__await__") else result


class Ledger(GenServer):
    sleep = staticmethod(trio.sleep)

    def __init__(self, trail, *, seconds=0, waits=False, **options):
        self.trail, self.seconds, self.waits = trail, seconds, waits
        self.options = options

    async def init(self):
        self.job = await done(self.node.once("interest", self.pay, **self.options))
        if self.waits:
            await self.job.wait()
            self.trail.append("started")

    @call
    async def pay(self, run):
        self.trail.append(f"{self.node.name} pays {run.attempt}")
        try:
            await self.sleep(self.seconds)
        finally:
            self.trail.append("paid")

    @cast
    async def work(self, seconds, *, crashes=False):
        self.trail.append("works")
        await self.sleep(seconds)
        self.trail.append("worked")
        if crashes:
            raise ValueError("no")

    @call
    async def await_job(self):
        await self.job.wait()
        return [*self.trail]


class AioLedger(Ledger, aio.GenServer):
    sleep = staticmethod(asyncio.sleep)


both = pytest.mark.parametrize("kind", [Ledger, AioLedger])


async def start(sim, kind, **options):
    node, trail = await sim.start("a", store="db"), []
    return node, await node.start("ledger", kind, trail, **options), trail


@Promise("job-method-in-mailbox")
@both
@once
async def test_a_run_and_a_handler_wait_for_each_other(sim, kind):
    _, ledger, trail = await start(sim, kind, every=10, seconds=2)
    await ledger.cast(Ledger.work, 11)
    await until(lambda: "a pays 1" in trail, 30)
    await ledger.cast(Ledger.work, 0)
    await until(lambda: len(trail) >= 6, 30)
    assert trail[:6] == ["works", "worked", "a pays 1", "paid", "works", "worked"]


@both
@once
async def test_init_may_await_its_job(sim, kind):
    _, _, trail = await start(sim, kind, seconds=1, waits=True)
    assert trail == ["a pays 1", "paid", "started"]


@both
@once
async def test_a_handler_may_await_a_run_that_is_queued_behind_it(sim, kind):
    _, ledger, _ = await start(sim, kind, every=3)
    await ledger.cast(Ledger.work, 3.5)
    trail = await ledger.call(Ledger.await_job)
    assert trail == ["works", "worked", "a pays 1", "paid"]


@once
async def test_a_message_waits_for_a_run_that_a_handler_has_stopped_awaiting(sim):
    class Hasty(Ledger):
        async def init(self):
            await super().init()
            with trio.move_on_after(1):
                await self.job.wait()

    _, ledger, trail = await start(sim, Hasty, seconds=5)
    await ledger.cast(Ledger.work, 0)
    await until(lambda: "worked" in trail, 30)
    assert trail == ["a pays 1", "paid", "works", "worked"]


@both
@once
async def test_the_time_limit_ends_the_attempt_and_not_the_actor(sim, kind, caplog):
    _, _, trail = await start(sim, kind, seconds=99, time_limit=1, attempts=2)
    await until(lambda: "job_given_up" in caplog.text, 60)
    assert trail == ["a pays 1", "paid", "a pays 2", "paid"]
    assert "it waited at" in caplog.text
    assert "actor_crashed" not in caplog.text


@both
@once
async def test_an_attempt_that_times_out_in_the_mailbox_never_begins(sim, kind, caplog):
    _, ledger, trail = await start(sim, kind, time_limit=1)
    await ledger.cast(Ledger.work, 5)
    await until(lambda: "paid" in trail, 60)
    assert trail == ["works", "worked", "a pays 2", "paid"]
    assert "time_limit of 1 s" in caplog.text


@Promise("job-method-in-mailbox")
@both
@once
async def test_a_run_that_loses_its_lock_in_the_mailbox_never_begins(sim, kind):
    _, ledger, trail = await start(sim, kind, ttl=3)
    await ledger.cast(Ledger.work, 10)
    await trio.sleep(1)
    sim.store("db").down()
    await trio.sleep(15)
    assert trail == ["works", "worked"]
    sim.store("db").up()
    await until(lambda: "paid" in trail, 60)
    assert trail[2:] == ["a pays 2", "paid"]


@both
@once
async def test_the_next_instance_takes_a_run_that_was_queued_at_a_crash(sim, kind):
    _, ledger, trail = await start(sim, kind)
    await ledger.cast(Ledger.work, 2, crashes=True)
    await until(lambda: "paid" in trail, 60)
    await trio.sleep(60)
    assert trail.count("paid") == 1


@both
@once
async def test_a_paused_actor_leaves_the_runs_to_others(sim, kind, caplog):
    node, _, trail = await start(sim, kind, every=100)
    await done(node.pause("ledger"))
    await until(lambda: "job_delayed" in caplog.text, 200)
    assert "paused" in caplog.text
    other = await sim.start("b", store="db")
    await other.start("ledger", kind, trail, every=100)
    await until(lambda: "paid" in trail, 200)
    assert trail == ["b pays 1", "paid"]


@both
@pytest.mark.parametrize("every", [0.5, 10])
@once
async def test_a_job_misses_no_run_after_its_actor_has_stopped(
    sim, kind, every, caplog
):
    node, _, trail = await start(sim, kind, every=every, seconds=0.1)
    await node.stop("ledger")
    await until(lambda: trail.count("paid") == 5, 6 * every)
    assert not any(event in caplog.text for event in ("job_missed", "job_failed"))


@both
@once
async def test_a_job_outlives_a_crash_and_waits_for_no_successor(sim, kind):
    class Late(kind):
        async def init(self): ...

        @call
        async def begin(self):
            await super().init()

    _, ledger, trail = await start(sim, Late, every=10)
    await ledger.call(Late.begin)
    await ledger.cast(Ledger.work, 0, crashes=True)
    await ledger.cast(Ledger.work, 100)
    await until(lambda: trail.count("paid") == 3, 40)
    assert trail.count("worked") == 1


@both
@once
async def test_an_ended_instance_leaves_the_runs_to_a_live_one(sim, kind):
    node, _, trail = await start(sim, kind, every=10)
    await node.stop("ledger")
    other = await sim.start("b", store="db")
    await other.start("ledger", kind, trail, every=10)
    await until(lambda: trail.count("paid") == 10, 200)
    assert set(trail) == {"b pays 1", "paid"}


@both
@once
async def test_the_job_of_an_idle_entity_goes_on(sim, kind, own_names):
    class Report(aio.Entity if kind is AioLedger else Entity, kind="report"):
        idle = 5

        @call
        async def begin(self):
            await done(self.node.once("report", self.send, every=60))

        @call
        async def send(self, run):
            await kind.sleep(1)
            trail.append("sent")

        async def terminate(self, reason):
            trail.append("ended")

    node, trail = await sim.start("a", entities=[Report], store="db"), []
    await node.entity(Report, 1).call(Report.begin)
    await until(lambda: len(trail) == 3, 200)
    assert trail == ["ended", "sent", "sent"]


@once
async def test_an_error_fails_the_attempt_and_not_the_actor(sim):
    class Failing(Ledger):
        @call
        async def pay(self, run):
            self.trail.append(self)
            raise ValueError("closed")

    _, _, trail = await start(sim, Failing, attempts=2)
    with pytest.raises(JobFailed, match="closed"):
        await (await until(lambda: trail))[0].job.wait()
    assert trail == [trail[0]] * 2


@both
@once
async def test_a_shutdown_waits_for_a_run(sim, kind):
    _, _, trail = await start(sim, kind, seconds=1)
    await until(lambda: trail)
    began = trio.current_time()
    await sim.stop("a")
    assert trail == ["a pays 1", "paid"]
    assert trio.current_time() - began > 0.5


@once
async def test_a_run_may_shut_its_node_down(sim):
    class Last(Ledger):
        @call
        async def pay(self, run):
            began = trio.current_time()
            await self.node.shutdown()
            self.trail.append(trio.current_time() - began)

    _, _, trail = await start(sim, Last)
    assert (await until(lambda: trail, 60))[0] < 1


@once
async def test_a_concurrent_method_runs_during_a_handler(sim):
    class Beside(Ledger):
        @call(concurrent=True)
        async def pay(self, run):
            self.trail.append("paid")

    _, ledger, trail = await start(sim, Beside)
    await ledger.cast(Ledger.work, 5)
    await until(lambda: "worked" in trail, 30)
    assert trail == ["works", "paid", "worked"]


@once
async def test_the_method_of_an_actor_that_does_not_run_is_refused(sim):
    node = await sim.start("a", store="db")
    with pytest.raises(TypeError, match="once in its init"):
        node.once("interest", Ledger([]).pay)


@dataclass
class Balance:
    cents: int = 0


@once
async def test_an_entity_keeps_the_changes_of_its_job_and_its_handler(sim, own_names):
    class Account(StatefulEntity[Balance], kind="account"):
        async def init(self):
            self.node.once("interest", self.pay)

        @call
        def pay(self, run):
            self.state.cents += 1

        @call
        async def deposit(self, cents):
            before = self.state.cents
            await trio.sleep(2)
            self.state.cents = before + cents
            return self.state.cents

    for total in (100, 201):
        node = await sim.start("a", entities=[Account], store="db")
        assert await node.entity(Account, 1).call(Account.deposit, 100) == total
        await trio.sleep(1)
        await sim.stop("a")


def counters(runs, base=StatefulEntity[int]):
    class Counter(base, kind="counter", always=["main"]):
        async def init(self):
            await done(self.node.once("count", self.count, every=1))

        @call
        def count(self, run):
            self.state += 1
            runs.append(self.state)

        @call
        def finish(self):
            self.exit()

    return Counter


@Promise("job-needs-live-state")
@pytest.mark.parametrize("base", [StatefulEntity[int], aio.StatefulEntity[int]])
@once
async def test_a_singleton_keeps_the_change_of_each_run_through_moves(
    sim, base, caplog
):
    runs = []

    class Slow(counters(runs, base)):
        async def init(self):
            await (trio if base == StatefulEntity[int] else asyncio).sleep(3)
            await super().init()

    for name in "ba":
        await sim.start(name, entities=[Slow], store="db")
        await trio.sleep(8)
    assert sim.nodes["a"].owner("main", kind="counter").id == "a"
    assert runs == [*range(1, len(runs) + 1)]
    assert len(runs) > 6
    assert "job_failed" not in caplog.text


@Promise("job-needs-live-state")
@once
async def test_a_run_spares_an_instance_that_ends_while_the_attempt_is_saved(sim):
    cls = counters(runs := [])
    node = await sim.start("a", entities=[cls], store="db")
    await until(lambda: runs, 10)
    attempt = JobRunner._attempt

    async def end_first(runner, *arguments):
        await node.entity(cls, "main").call(cls.finish)
        await trio.sleep(0.1)
        await attempt(runner, *arguments)

    with (
        patch.object(JobRunner, "_attempt", end_first),
        patch.object(cls, "init", lambda _: None),
    ):
        before = len(runs)
        await trio.sleep(3)
    assert len(runs) == before


@Promise("job-needs-live-state")
@once
async def test_a_schedule_needs_a_key_that_always_runs(sim):
    cls = counters([])
    node = await sim.start("a", entities=[cls], store="db")
    with pytest.raises(RemoteFault, match=r"ConfigError.*always="):
        await node.entity(cls, "other").call(cls.finish)


@Promise("job-needs-live-state")
@once
async def test_a_node_gives_up_a_job_whose_instance_has_ended(sim, caplog):
    jobs = []

    class Welcome(StatefulEntity[int], kind="welcome"):
        @call
        def begin(self):
            jobs.append(self.node.once("greet", self.greet))
            self.exit()

        @call
        def greet(self, run):
            self.state += 1

    node = await sim.start("a", entities=[Welcome], store="db")
    sim.store("db").latency(0.01)
    await node.entity(Welcome, "k").call(Welcome.begin)
    with trio.fail_after(70), pytest.raises(JobFailed, match="has ended"):
        await jobs[0].wait()
    assert "job_delayed" in caplog.text
