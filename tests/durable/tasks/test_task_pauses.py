"""A durable task that fails slows down, and is not given up for the faults of other work."""

from itertools import pairwise

import pytest
import trio

from clusterkit import DurableEntity, TaskGaveUp, call, task
from clusterkit.entities import failures
from clusterkit.errors import RemoteFault
from clusterkit.testing import simulated
from tests.durable.tasks.scripted_hosts import LONG, STORE, World
from tests.promises import Promise
from tests.waiting import eventually, until

once = simulated(seeds=[0])


async def attempt(world, n):
    """Wait for the nth beginning of a task, and return the seconds that this took."""
    since = world.sim.now
    while len(world.begun) < n:
        await trio.sleep(0.05 + (world.sim.now - since) / 20)
    return world.sim.now - since


class Webhooks:
    """An entity whose hook starts its task again, for as long as that fails."""

    def __init__(self, sim):
        self.requests, self.is_down = [], True
        world = self

        class Webhook(DurableEntity[str], kind="webhook"):
            @call
            async def fire(self):
                await self.deliver.start()

            @call
            async def abort(self):
                await self.deliver.cancel()

            @call
            def show(self):
                return self.deliver.running, self.state

            @task(durable=True, grace=LONG)
            async def deliver(self, run):
                world.requests.append(sim.wall())
                if world.is_down:
                    raise ConnectionError

            @deliver.ended
            async def retry(self, run):
                self.state = run.outcome
                if run.outcome == "failed":
                    await self.deliver.start()

        self.cls = Webhook

    async def fire(self, sim):
        node = await sim.start("a", entities=[self.cls], store=STORE)
        ref = node.entity(self.cls, "k")
        await ref.call(self.cls.fire)
        return ref


@Promise("failing-work-backs-off")
@once
async def test_a_task_that_its_hook_starts_again_slows_down(sim):
    world = Webhooks(sim)
    ref = await world.fire(sim)
    await sim.skip(2000)
    first, *gaps = (b - a for a, b in pairwise(world.requests))
    assert first < 0.1
    assert len(gaps) > 10
    for n, gap in enumerate(gaps):
        assert min(2**n, 300) / 2 - 0.1 < gap < min(2**n, 300) + 0.1
    assert await ref.call(world.cls.show) == (True, "failed")

    await ref.call(world.cls.abort)
    await trio.sleep(0.1)
    assert await ref.call(world.cls.show) == (False, "cancelled")
    world.requests.clear()
    await ref.call(world.cls.fire)
    await until(lambda: len(world.requests) == 2, 0.2)


@Promise("failing-work-backs-off")
@once
async def test_a_pause_holds_up_no_shutdown_and_goes_on_at_the_next_host(sim):
    world = Webhooks(sim)
    await world.fire(sim)
    while len(world.requests) < 9:
        await sim.skip(5)
    world.is_down, since = False, sim.now
    await sim.stop("a")
    assert sim.now - since < 1
    node = await sim.restart("a")
    await trio.sleep(5)
    assert len(world.requests) == 9
    await sim.skip(128)
    assert await node.entity(world.cls, "k").call(world.cls.show) == (False, "done")


@Promise("failing-work-backs-off")
@once
async def test_pauses_grow_for_a_task_that_writes_before_each_death(sim, caplog):
    world = await World(sim, attempts=2).start()
    await world.do(("start", "n", ("turn", ("add", "x")), LONG))
    pauses = []
    caplog.clear()
    for n in range(2, 8):
        await trio.sleep(0.1)
        await world.kill_and_restart()
        pauses.append(await attempt(world, n))
    assert pauses[0] < 0.2
    assert all(pause >= 2**n / 2 for n, pause in enumerate(pauses[1:]))
    assert world.hooks == []
    assert caplog.text.count("task_restarted entity=job/k task=work attempt=") == 6
    assert caplog.text.count("or its host has died") == 6


@once
async def test_a_deploy_after_deaths_causes_no_pause(sim, caplog):
    world = await World(sim, attempts=5).start()
    await world.do(("start", "n", LONG))
    for n in 2, 3:
        await world.kill_and_restart()
        await attempt(world, n)
    await sim.stop("a")
    await sim.restart("a")
    assert await attempt(world, 4) < 0.2
    assert caplog.text.count("or its host has died") == 2


@once
async def test_a_long_run_that_commits_ends_the_row_of_failures(sim):
    world = await World(sim).start()
    await world.do(("start", "n", *[("turn", ("add", "x")), 301] * 2))
    for n in range(2, 7):
        await trio.sleep(302 if n == 6 else 0.1)
        await world.kill_and_restart()
        pause = await attempt(world, n)
    assert pause < 0.2


@Promise("only-crashes-use-attempts")
@once
async def test_deaths_during_a_pause_cost_no_attempt(sim):
    world = await World(sim).start()
    await world.do(("start", "n", 1))
    for _ in range(8):
        await trio.sleep(0.5)
        await world.kill_and_restart()
    await world.settled()
    assert (len(world.begun), world.outcomes()) == (3, ["done"])


@once
async def test_a_crash_of_a_handler_does_not_prolong_a_pause(sim):
    world = await World(sim).start()
    await world.do(("start", "n", LONG))
    for n in 2, 3:
        await world.kill_and_restart()
        since = sim.now
        while len(world.begun) < n:
            await trio.sleep(0.3)
            if len(world.begun) < n:
                with pytest.raises(Exception, match="crash"):
                    await world.do("crash")
                await world.do()
            assert sim.now - since < 10


@pytest.mark.parametrize("culprit", ["turn", "hook"])
@once
async def test_a_task_that_crashes_does_not_wait_for_the_others(sim, culprit):
    world = await World(sim, hook=["crash"] * (culprit == "hook")).start()
    steps = [("turn", "crash")] * (culprit == "turn")
    await world.do(("start as", "other", LONG), ("start", "n", *steps))
    await eventually(lambda: len(world.records()) == 1, 10)
    assert sorted(world.begun) == [(1, "n"), (1, "other"), (2, "n"), (3, "n")]
    assert isinstance(world.hooks[-1].error, TaskGaveUp)
    assert await world.do() == ["other"]


@Promise("only-crashes-use-attempts")
@pytest.mark.parametrize("has_begun", [False, True])
@once
async def test_a_single_attempt_is_used_up_only_if_it_has_begun(sim, has_begun):
    world = await World(sim, attempts=1).start()
    world.store.latency(0.1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.do, ("start", "n", 5))
        await until(world.records)
        await trio.sleep(has_begun)
        nursery.cancel_scope.cancel()
        assert bool(world.begun) == has_begun
    await world.kill_and_restart()
    await world.settled()
    assert len(world.begun) == 1
    assert isinstance(world.hooks[0].error, TaskGaveUp) == has_begun


@Promise("only-crashes-use-attempts")
@once
async def test_a_slow_handler_gives_a_single_attempt_no_second(sim):
    world = await World(sim, attempts=1).start()
    world.store.latency(0.05)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.do, ("start", "n", LONG))
        await trio.sleep(0.01)
        nursery.start_soon(world.do, 20)
        await trio.sleep(2)
        nursery.cancel_scope.cancel()
    await world.kill_and_restart()
    await until(lambda: world.hooks)
    assert world.begun == [(1, "n")]
    assert isinstance(world.hooks[0].error, TaskGaveUp)


@Promise("durable-task-restarts")
@once
async def test_a_crash_loses_no_task_that_waits_for_its_commit(sim):
    world = await World(sim).start()
    await world.do()
    world.store.latency(0.05)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.do, "light")
        await trio.sleep(0.01)
        with pytest.raises(RemoteFault):
            await world.do("crash")
    await until(lambda: world.outcomes() == ["done"], 5)


@Promise("only-crashes-use-attempts")
@once
async def test_a_task_that_waits_for_an_earlier_hook_loses_no_attempt(sim):
    world = await World(sim, hook=[1], attempts=1).start()
    await world.do(("start", "old"), "cancel", ("start", "new"))
    await world.kill_and_restart()
    assert world.records()[1] == ("running", 0, 0, 0)
    await world.settled()
    assert world.begun == [(1, "new")]


@Promise("message-id-is-stable")
@once
async def test_a_hook_has_one_message_id_for_each_start(sim):
    of_hooks = []

    class Checkout(DurableEntity[int], kind="checkout"):
        @call
        async def pay(self):
            await self.charge.start()

        @task(durable=True)
        async def charge(self, run): ...

        @charge.ended
        async def receipt(self, run):
            of_hooks.append(self.message_id)
            await trio.sleep(1)

    node = await sim.start("a", entities=[Checkout], store=STORE)
    await node.entity(Checkout, "k").call(Checkout.pay)
    await until(lambda: of_hooks)
    await sim.crash("a")
    node = await sim.restart("a")
    await trio.sleep(3)
    await node.entity(Checkout, "k").call(Checkout.pay)
    await until(lambda: len(of_hooks) == 3)
    assert of_hooks[0] == of_hooks[1] != of_hooks[2]


@once
async def test_the_next_host_waits_only_for_the_rest_of_a_pause(sim, monkeypatch):
    monkeypatch.setattr(failures, "retry_pause", lambda *_: 10.0)
    await (world := Webhooks(sim)).fire(sim)
    await trio.sleep(4)
    await sim.stop("a")
    await sim.restart("a")
    await trio.sleep(8)
    assert [round(b - a) for a, b in pairwise(world.requests)] == [0, 10]


@once
async def test_the_age_of_a_task_does_not_shorten_the_pause_after_a_death(
    sim, monkeypatch
):
    monkeypatch.setattr(failures, "retry_pause", lambda *_: 3.0)
    world = await World(sim).start()
    await world.do(("start", "n", ("turn", ("add", "x")), LONG))
    for n, pause in (2, 0), (3, 3):
        await trio.sleep(1)
        await world.kill_and_restart()
        assert round(await attempt(world, n)) == pause


@pytest.mark.parametrize(("seconds", "pause"), [(299.5, 10), (300.5, 0)])
@once
async def test_a_run_that_fails_after_five_minutes_is_repeated_at_once(
    sim, monkeypatch, seconds, pause
):
    world = Webhooks(sim)

    class Slow(world.cls, kind="webhook"):
        @task(durable=True)
        async def deliver(self, run):
            world.requests.append(sim.now)
            await trio.sleep(seconds if world.requests[1:] else 0)
            raise ConnectionError

    monkeypatch.setattr(failures, "retry_pause", lambda *_: 10.0)
    world.cls = Slow
    await world.fire(sim)
    await trio.sleep(312)
    _, second, third = world.requests
    assert round(third - second - seconds) == pause


@once
async def test_a_hook_repeats_a_task_that_succeeds_without_a_pause(sim):
    world = await World(sim, hook=[("start", "n", 0.2)]).start()
    await world.do(("start", "n", 0.2))
    assert await attempt(world, 6) < 1.5
