"""Work that is due together begins in batches, and the order within each saga holds."""

import asyncio  # noqa: TID251
from datetime import UTC, datetime
from functools import partial

import pytest
import trio

from clusterkit import Entity, Rejected, RetryAfter, call, cast
from clusterkit.durable.posts import sending
from clusterkit.entities.admission import admission, pace, wake_ups
from clusterkit.sagas import durable_tasks
from clusterkit.sagas.children import child_step
from clusterkit.sagas.concurrency import pacing
from clusterkit.sagas.steps import quota
from tests.durable.tasks.families import Family
from tests.durable.tasks.saga_parts import refuse
from tests.durable.tasks.sagas import Saga, on_both_loops, once
from tests.promises import Promise

BATCH = 2
MANY = 12
TICK = 0.1


@pytest.fixture(autouse=True)
def small_and_slow_batches(monkeypatch):
    for module in (wake_ups, durable_tasks, child_step):
        monkeypatch.setattr(module, "WAKE_UPS", BATCH)
    monkeypatch.setattr(sending, "SLICE", BATCH)
    monkeypatch.setattr(pace, "FIRST_SIZE", 100)  # only wake-ups shall wait
    tick(monkeypatch, TICK / 2)


def tick(monkeypatch, seconds):
    """A round takes two ticks."""
    monkeypatch.setattr(admission, "TICK", seconds)
    monkeypatch.setattr(admission, "LONG_TICK", seconds)


def assert_paced(times):
    assert len(times) == MANY
    pairs = zip(times, times[2 * BATCH :], strict=False)
    assert all(later - earlier > TICK / 2 for earlier, later in pairs)


def after(sim, seconds):
    return datetime.fromtimestamp(sim.wall() + seconds, UTC)


async def begin_many(saga, sim):
    await saga.start(sim, begins=False)
    for number in range(MANY):
        await saga.call("begin", key=str(number))


@on_both_loops
@pytest.mark.parametrize("seconds", [2, 20])
@pytest.mark.parametrize("verb", ["sleep", "until", "retry"])
@once
async def test_a_common_time_is_paced_and_hung_steps_block_none(
    sim, loop, verb, seconds
):
    due, times = after(sim, seconds), []

    async def script(order, run):
        async def hang() -> None:
            if verb == "retry" and run.try_number == 1:
                raise RetryAfter(due)
            times.append(sim.wall())
            await saga.sleep(1000)

        if verb == "sleep":
            await run.sleep("wait", due)
        elif verb == "until":
            await run.until("wait", lambda: False, timeout=due)
        await run.step("hang", hang)

    await begin_many(saga := Saga(script, loop, grace=0), sim)
    await trio.sleep(seconds + 2)
    assert_paced(times)


@pytest.mark.parametrize("is_one_entity", [False, True])
@pytest.mark.parametrize("is_stuck", [False, True])
@once
async def test_the_starts_after_a_deploy_are_paced(sim, is_stuck, is_one_entity):
    times = []

    async def old(order, run):
        if is_stuck:
            raise NameError
        await trio.sleep_forever()

    async def new(order, run):
        times.append(sim.wall())

    saga = Saga(old, is_saga=True, grace=0)
    await saga.start(sim, begins=False)
    for key in map(str, range(MANY)):
        await saga.call("begin", key, key="k" if is_one_entity else key)
    await trio.sleep(20)
    await sim.stop("a")
    saga.script = new
    await sim.restart("a")
    await saga.end()
    assert_paced(times)


@Promise("replay-takes-same-path")
@on_both_loops
@pytest.mark.parametrize("rival", ["sleep", "step", "update", "until"])
@once
async def test_a_deadline_that_awaits_its_batch_wins_its_race(sim, loop, rival):
    due, later, winners = after(sim, 2), after(sim, 2.05), {}

    async def until_later() -> None:
        await saga.sleep(later.timestamp() - sim.wall())

    async def script(order, run):
        async def update():
            await until_later()
            await run.update("rival", lambda: None)

        async def branch(name, verb):
            await verb()
            winners.setdefault(order.key, name)

        verb = {
            "sleep": partial(run.sleep, "rival", later),
            "step": partial(run.step, "rival", until_later),
            "update": update,
            "until": partial(run.until, "rival", lambda: len(order.state.items)),
        }[rival]
        deadline = partial(branch, "deadline", partial(run.sleep, "deadline", due))
        await saga.together(partial(branch, "rival", verb), deadline)

    await begin_many(saga := Saga(script, loop), sim)
    await trio.sleep(later.timestamp() - sim.wall())
    for number in reversed(range(MANY)):
        await saga.call("add", 1, key=str(number))
    await saga.end()
    assert [*winners.values()] == ["deadline"] * MANY


@once
async def test_a_shutdown_does_not_wait_for_queued_retries(sim, monkeypatch):
    due = after(sim, 1)

    async def put_off() -> None:
        raise RetryAfter(due)

    await begin_many(Saga(lambda _, run: run.step("charge", put_off)), sim)
    tick(monkeypatch, 100)
    await trio.sleep(2)
    with trio.fail_after(1):
        await sim.stop("a")


@pytest.mark.usefixtures("loop_timers")
@on_both_loops
@once
async def test_many_children_start_and_are_cancelled_in_batches(sim, loop, monkeypatch):
    monkeypatch.setattr(wake_ups, "FOR_EACH_CALL", 0)
    begun, cancelled = [], []

    async def job(entity, run, number):
        begun.append(sim.wall())
        try:
            await saga.sleep(1000)
        finally:
            cancelled.append(sim.wall())

    saga = Family(lambda order, run: saga.gather(order, run, range(MANY)), job, loop)
    await saga.start(sim)
    await trio.sleep(3)
    await saga.call("cancel")
    await saga.end()
    assert_paced(begun)
    assert_paced(cancelled)


@pytest.mark.parametrize("caller", ["a", "b"])
@pytest.mark.parametrize("verb", ["call", "cast"])
@once
async def test_idle_entities_end_as_fast_as_new_ones_start(sim, caller, verb):
    class Visit(Entity, kind="visit"):
        idle = TICK

        @call
        def by_call(self) -> None: ...

        @cast
        def by_cast(self) -> None: ...

    nodes = {"a": await sim.start("a", entities=[Visit])}
    nodes["b"] = await sim.start("b", seeds=["a@a:7022"])
    await nodes[caller].entity(Visit, "first").call(Visit.by_call)
    async with trio.open_nursery() as nursery:
        for key in range(10 * MANY):
            send = getattr(nodes[caller].entity(Visit, key), verb)
            nursery.start_soon(send, getattr(Visit, f"by_{verb}"))
            await trio.sleep(TICK / MANY)
    assert 0 < len([*nodes["a"]._runtime.entities.activations()]) < 2 * MANY


@on_both_loops
@once
async def test_work_keeps_up_with_the_steady_calls_that_cause_it(sim, loop):
    woken = []

    async def script(order, run):
        await run.sleep("wait", TICK)
        woken.append(order.key)

    await (saga := Saga(script, loop)).start(sim, begins=False)
    async with trio.open_nursery() as nursery:
        for key in range(6 * MANY):
            nursery.start_soon(partial(saga.call, "begin", key=str(key)))
            await trio.sleep(TICK / MANY)
    assert len(woken) > 4 * MANY


@once
async def test_a_skip_waits_for_the_last_batch(sim):
    due, times = after(sim, 2), []

    async def script(order, run):
        await run.sleep("wait", due)
        times.append(sim.wall() - due.timestamp())

    await begin_many(Saga(script), sim)
    await sim.skip(3600)
    assert len(times) == MANY
    assert max(times) < MANY / BATCH * TICK + TICK


@on_both_loops
@once
async def test_a_wide_task_group_begins_in_slices_and_keeps_its_winner(
    sim, loop, monkeypatch
):
    async def script(_, run):
        async def branch(n):
            widths.append(len(run.steps.waits.open))
            await run.sleep(f"wait {n}", 12 - n)
            ends.append(n)

        ends.clear()
        await saga.together(*(partial(branch, n) for n in range(10)))
        await run.sleep("night", 30)

    monkeypatch.setattr(pacing, "SLICE", 3)
    saga, ends, widths = Saga(script, loop, is_saga=True), [], []
    await saga.start(sim)
    assert (await saga.end(60)).outcome == "done"
    assert max(widths) == 3
    assert len(saga.attempts) > 1
    assert ends == [*reversed(range(10))]


@once
async def test_a_paced_saga_keeps_its_order_and_can_catch_the_error_of_its_quota(
    sim, monkeypatch
):
    async def script(order, run):
        def add(n) -> None:
            order.state.items.append(n)

        steps = (run.update(f"add {n}", add, n) for n in range(30))
        results = await asyncio.gather(*steps, return_exceptions=True)
        errors[:] = filter(None, results)
        await run.update("end", add, -1)

    monkeypatch.setattr(pacing, "SLICE", 3)
    monkeypatch.setattr(quota, "MAX_STEPS", 20)
    saga, errors = Saga(script, "asyncio", is_saga=True), []
    await saga.start(sim)
    assert (await saga.end()).outcome == "done"
    assert saga.row()[1]["items"] == [*range(20), -1]
    assert ["use run.each" in str(error) for error in errors] == [True] * 10


@Promise("branch-cleans-up")
@on_both_loops
@pytest.mark.parametrize("form", ["group", "each", "branches"])
@once
async def test_a_failure_skips_no_step_of_a_paced_cleanup(sim, loop, form, monkeypatch):
    async def script(_, run):
        def release(n):
            return run.step(f"release {n}", saga.effect, n)

        async def rent_all():
            try:
                await run.sleep("work", 100)
            finally:
                if form == "each":
                    await run.each("machines", machines, release)
                else:
                    await saga.together(*(partial(release, n) for n in machines))

        async def rent(n):
            try:
                pass
            finally:
                await release(n)

        async def reject():
            raise Rejected

        if form == "branches":
            await saga.together(*(partial(rent, n) for n in machines), reject)
        else:
            await saga.together(rent_all, partial(run.step, "check", refuse, saga, 1))

    monkeypatch.setattr(pacing, "SLICE", 2)
    saga, machines = Saga(script, loop, is_saga=True), [*"abcdefgh"]
    await saga.start(sim)
    assert (await saga.end()).outcome == "failed"
    assert sorted(saga.calls) == machines
