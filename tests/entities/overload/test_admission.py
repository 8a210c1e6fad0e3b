"""A host with more work than it can do goes on answering, and runs nothing twice."""

import random
from collections import Counter

import pytest
import trio

from clusterkit.testing import simulated
from tests.entities.overload.busy_hosts import Shop, hold
from tests.entities.overload.loads import answers_a_second, outcomes
from tests.promises import Promise

once = simulated(seeds=[0])
on_both_loops = pytest.mark.parametrize("loop", ["trio", "asyncio"])


@Promise("answers-at-capacity")
@Promise("not-run-is-retryable")
@simulated(seeds=range(4))
async def test_goodput_holds_under_a_spike_and_returns_after_it(sim):
    rng = random.Random(sim.seed)
    shop, cost = Shop(rng.choice(["trio", "asyncio"])), rng.uniform(0.08, 0.15)
    how = {"keys": rng.choice([20, 1_000_000]), "seed": sim.seed}
    work = cost, rng.choice([0, 0.005])
    await shop.start(sim)
    during = await shop.offer(rng.choice([2, 5]) / cost, 16, *work, **how)
    after = await shop.offer(0.6 / cost, 5, *work, **how)
    assert answers_a_second(during, 8) > 0.75 / cost
    assert outcomes(after) == {"answered"}
    shop.check()


@pytest.mark.parametrize(
    ("event", "wait", "share"), [("pass_on", 0, 0.8), ("add", 1, 0.5)]
)
@once
async def test_handlers_that_await_before_they_compute(sim, event, wait, share):
    await (shop := Shop("asyncio")).start(sim)
    calls = await shop.offer(20, 45, 0.1, wait, event=event, timeout=10)
    assert answers_a_second(calls, 25) > share * 10
    shop.check()


@once
async def test_few_keys_are_loaded_for_calls_that_are_refused(sim):
    await (shop := Shop()).start(sim)
    calls = await shop.offer(50, 12, 0.1, timeout=2)
    refused = sum(made.outcome == "not run" for made in calls)
    assert shop.loads.total() - len(shop.ran) < refused / 2


@on_both_loops
@once
async def test_cheap_calls_leave_no_large_portion_for_costly_ones(sim, loop):
    await (shop := Shop(loop)).start(sim)
    for _ in range(2):
        await shop.burst(range(100), 0, event="touch")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(shop.watch_loop)
        assert await shop.burst(range(100), 0.04) == {"answered": 100}
        nursery.cancel_scope.cancel()
    assert shop.longest_pause < 1


@Promise("work-starts-at-once")
@once
async def test_a_burst_of_handlers_that_only_wait_begins_at_once(sim):
    await (shop := Shop()).start(sim)
    assert await shop.burst(range(300), 0, 4.8) == {"answered": 300}


@Promise("answers-at-capacity")
@once
async def test_other_code_that_holds_the_loop_starves_no_call(sim):
    async def compute():
        while True:
            hold(0.3)
            await trio.sleep(0.0001)

    await (shop := Shop()).start(sim)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(compute)
        assert await shop.burst(range(200), 0, timeout=30) == {"answered": 200}
        nursery.cancel_scope.cancel()


@Promise("answers-at-capacity")
@pytest.mark.parametrize("wait", [0, 0.3])
@once
async def test_a_slow_store_commits_at_its_capacity_and_reads_pass(sim, wait):
    await (shop := Shop()).start(sim)
    sim.store("db").capacity(20)  # ten calls

    async def read():
        await trio.sleep(20)
        made = await shop.call("first", event="count")
        assert made.ended - made.began < 0.1

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        calls = await shop.offer(25, 35, 0, wait, timeout=10)
    assert answers_a_second(calls, 22) > 8.5
    shop.check()


@Promise("answers-at-capacity")
@once
async def test_commits_get_short_enough_for_a_short_timeout(sim):
    await (shop := Shop()).start(sim)
    sim.store("db").capacity(40)
    assert answers_a_second(await shop.offer(50, 14, 0, timeout=2), 9) > 15


@Promise("answers-at-capacity")
@once
async def test_timers_that_fill_each_commit_starve_no_call(sim):
    await (shop := Shop()).start(sim)
    sim.store("db").capacity(20)
    assert await shop.burst(range(80), event="tick", timeout=120) == {"answered": 80}
    await sim.crash("a")


@once
async def test_a_slow_load_does_not_slow_the_keys_in_memory(sim):
    await (shop := Shop()).start(sim)
    await shop.burst(range(50), 0)
    sim.store("db").latency(100)
    await shop.call("new", 0, timeout=4.6)
    sim.store("db").latency(0.002)
    await trio.sleep(5)
    assert sim.nodes["a"]._runtime.entities.durables.offer_places() > 50


@Promise("answers-at-capacity")
@pytest.mark.parametrize("work", ["job", "change", "plan", "posts"])
@once
async def test_a_backlog_lets_calls_through_and_runs_once(sim, work):
    await (shop := Shop("asyncio")).start(sim)
    if work == "posts":
        await shop.web.entity(shop.cls, "first").call(shop.cls.spread, 100, 0.04)
    else:
        for number in range(100):
            await shop.web.entity(shop.cls, number).post(
                getattr(shop.cls, work), number, 0.04
            )
    waits = []
    while len(shop.ran) < 100:
        made = await shop.call("first", event="count")
        waits.append(made.ended - made.began)
        await trio.sleep(0.1)
    await trio.sleep(10)
    assert max(waits) < 1
    assert sorted(shop.ran) == [*range(100)]


@once
async def test_reminders_do_not_time_out_in_a_backlog(sim, caplog):
    await (shop := Shop()).start(sim)
    await shop.burst(range(250), 0.2, event="plan")
    while len(shop.ran) < 250:
        await trio.sleep(1)
    assert "reminder_failed" not in caplog.text
    shop.check()


@pytest.mark.parametrize("change", ["stop", "join"])
@pytest.mark.parametrize("keys", [10, 100])
@once
async def test_keys_move_while_their_messages_wait(sim, change, keys):
    await (shop := Shop()).start(sim, hosts=2)
    sim.store("db").capacity(40)
    cart, numbers = shop.cls, iter(range(1000, 2000))

    async def note(key):
        await shop.web.entity(cart, key).post(cart.add, next(numbers), 0.01)

    async def move():
        await trio.sleep(0.5)
        if change == "stop":
            await sim.stop("b")
        else:
            await sim.start("c", entities=[cart], store="db", seeds=["a@a:7022"])

    called = [number % keys for number in range(100)]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(move)
        for key in range(keys):
            await note(key)
        assert await shop.burst(called, 0.01, timeout=30) == {"answered": 100}
    await trio.sleep(20)
    for key, calls in Counter(called).items():
        assert await shop.web.entity(cart, key).call(cart.count) == calls + 1
    assert len(shop.ran) == 100 + keys
    shop.check()


@pytest.mark.parametrize("hosts", [1, 2])
@once
async def test_a_shutdown_does_not_run_the_steps_that_wait(sim, hosts):
    await (shop := Shop()).start(sim, hosts=hosts)
    for number in range(100):
        await shop.web.entity(shop.cls, number).post(shop.cls.job, number, 0.05)
    while len(shop.ran) < 20:
        await trio.sleep(0.01)
    began = len(shop.ran)
    await sim.stop(last := "ab"[hosts - 1])
    assert len(shop.ran) - began <= 30
    await sim.restart(last)
    while len(shop.ran) < 100:
        await trio.sleep(1)
    await trio.sleep(10)
    assert sorted(shop.ran) == [*range(100)]
