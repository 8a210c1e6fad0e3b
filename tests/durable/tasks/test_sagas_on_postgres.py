"""Steps, bugs, children, lines and undos on PostgreSQL, each across the end of a host."""

from contextlib import asynccontextmanager, suppress
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from clusterkit import Rejected, RetryAfter, StepFailed
from clusterkit.errors import CallError
from clusterkit.inspection.tasks.listing import select
from clusterkit.inspection.tasks.queries import TaskFilter
from clusterkit.sagas import repairs
from clusterkit.store.tasks.step_rows import parse_step
from tests.durable.runs.tills import first_waits, nothing, till_class
from tests.durable.tasks.families import Family, nap
from tests.durable.tasks.saga_parts import by_nursery
from tests.durable.tasks.sagas import DAY, Saga
from tests.durable.undo.trips import Trip
from tests.promises import Promise
from tests.store.nodes import node_with, together
from tests.waiting import until


@asynccontextmanager
async def host_of(world, url, *others):
    async with node_with(url, entities=[world.cls, *others]) as world.node:
        yield world.node


async def reach(node, count, rows="ck_task"):
    query = f"select count(*) from {rows}"
    with trio.fail_after(60):
        while await node.store.database().read(query) != [(count,)]:
            await trio.sleep(0.01)


def waits_in(name):
    """Return the rows of the open steps with a name."""
    return f"ck_answer where id like 's%+{name}'"


@Promise("start-refuses-running-task")
@Promise("hook-gets-outcome")
@Promise("cancel-stops-task")
async def test_a_cancel_or_a_deletion_ends_only_its_own_task(postgres_url):
    async def script(order, run):
        await run.until("go", lambda: order.state.items)
        return await run.step("ship", saga.effect, f"{order.key} {run.key}")

    saga = Saga(script)
    async with host_of(saga, postgres_url) as node:
        for key, task_key in ("k", ""), ("k", "kept"), ("removed", ""):
            await saga.call("begin", task_key, key=key)
        await reach(node, 3, waits_in("go"))
    async with host_of(saga, postgres_url) as node:
        with pytest.raises(CallError, match="is running already"):
            await saga.call("begin")
        await saga.call("cancel")
        await saga.call("remove", key="removed")
        await reach(node, 1)
    async with host_of(saga, postgres_url) as node:
        for key in "k", "removed":
            await saga.call("add", 1, key=key)
        await reach(node, 0)
    assert saga.calls == ["k kept"]
    ends = [(run.outcome, run.result) for run in saga.ends]
    assert ends == [("cancelled", None), ("done", "k kept")]


@Promise("hook-and-update-once")
@Promise("until-change-once")
@Promise("stored-step-never-reruns")
@Promise("replay-takes-same-path")
async def test_each_start_gets_the_stored_steps(postgres_url):
    """Two tasks of one entity end on different hosts."""
    seen = {"x": [], "y": []}

    async def decline(key) -> None:
        saga.calls.append(f"decline {key}")
        raise Rejected(key)

    async def slow_at_first(key) -> str:
        await trio.sleep(0 if seen[key] else DAY)
        return "slow"

    def count(state) -> int:
        state.count += 1
        return state.count

    async def script(order, run):
        key = run.key
        path = [await run.step("charge", saga.effect, f"charge {key}")]
        try:
            await run.step("decline", decline, key)
        except Rejected as error:
            path += error.args
        slow = partial(run.step, "slow", slow_at_first, key)
        path += await by_nursery([slow, partial(run.step, "quick", saga.effect, key)])
        with suppress(TimeoutError):
            async with run.timeout("limit", 0.02):
                path.append(await run.step("late", slow_at_first, key))
        path.append(await run.update("count", lambda: count(order.state)))
        path.append(await run.until("item", lambda: order.state.items.pop(0)))
        seen[key].append(path)
        await run.until("end", lambda: ord(key) in order.state.items)

    saga = Saga(script, is_saga=True)
    async with host_of(saga, postgres_url) as node:
        for item in 7, 8, 9:
            await saga.call("add", item)
        for n, key in enumerate("xy", 1):
            await saga.call("begin", key)
            await reach(node, n, waits_in("end"))
    for left, key in (1, "x"), (0, "y"):
        async with host_of(saga, postgres_url) as node:
            await saga.call("add", ord(key))
            await reach(node, left)
            assert await saga.call("show") == (False, [9, *b"xy"[: 2 - left]], 2)
    assert [(run.key, run.outcome) for run in saga.ends] == [
        ("x", "done"),
        ("y", "done"),
    ]
    for n, key in enumerate("xy", 1):
        assert len(seen[key]) > 1
        assert {*map(tuple, seen[key])} == {(f"charge {key}", key, key, n, 6 + n)}
    assert len(saga.calls) == len({*saga.calls}) == 6


@Promise("step-is-retried")
async def test_the_next_host_knows_the_tries_that_a_step_has_used(postgres_url):
    async def fail() -> None:
        saga.calls.append("try")
        raise RetryAfter(DAY if len(saga.calls) == 2 else 0)

    async def stored_tries():
        rows = await node.store.database().read(f"select data from {waits_in('pay')}")
        return [parse_step(data).tries for (data,) in rows]

    saga = Saga(lambda _, run: run.step("pay", fail, tries=3), is_saga=True)
    async with host_of(saga, postgres_url) as node:
        await saga.call("begin")
        with trio.fail_after(60):
            while await stored_tries() != [2]:
                await trio.sleep(0.01)
    async with host_of(saga, postgres_url) as node:
        [(id_,)] = await node.store.database().read("select id from ck_task")
        assert await repairs.request(node._runtime, "order/k", "retry", id_, 60)
        await reach(node, 0)
    assert (len(saga.calls), type(saga.ends[0].error)) == (3, StepFailed)


@Promise("bug-makes-saga-stuck")
@Promise("stuck-saga-resumes")
async def test_a_stuck_saga_goes_on_after_a_fix(postgres_url):
    async def script(_, run):
        await run.step("charge", saga.effect, "charge")
        if has_bug:
            raise KeyError("typo")
        await run.step("ship", saga.effect, "ship")

    failing = TaskFilter(None, None, only_failed=True)
    listing = partial(select, failing, ("", "", 0), 9, str)
    saga, has_bug = Saga(script, is_saga=True), True
    async with host_of(saga, postgres_url) as node:
        await saga.call("begin")
        with trio.fail_after(60):
            while not (
                tasks := await node.store.database().read_in_background(listing)
            ):
                await trio.sleep(0.01)
        assert [(task["key"], task["state"]) for task in tasks] == [("k", "stuck")]
    assert not saga.ends
    has_bug = False
    async with host_of(saga, postgres_url) as node:
        await reach(node, 0)
    assert (saga.calls, saga.ends[0].outcome) == (["charge", "ship"], "done")


@Promise("child-starts-once")
@Promise("parent-cancels-children")
async def test_a_child_starts_once_and_ends_with_its_parent(postgres_url):
    async def job(entity, run, number):
        await run.step("begin", family.effect, entity.key)
        return await nap(entity, run, number)

    async def script(entity, run):
        async def first():
            result = await family.child(entity, run, 0)
            await run.until("go", lambda: entity.state.items)
            return result

        return await by_nursery([first, partial(family.child, entity, run, DAY)])

    family = Family(script, job, "trio")
    async with host_of(family, postgres_url, family.job_cls) as node:
        await family.call("begin")
        await reach(node, 1, waits_in("go"))
        await reach(node, 1, waits_in("nap"))
    async with host_of(family, postgres_url, family.job_cls) as node:
        await family.call("add", 1)
        await reach(node, 0)
    assert (sorted(family.calls), family.ends[0].result) == (["0", str(DAY)], [0])
    assert family.job_ends == [("0", "done"), (str(DAY), "cancelled")]


@Promise("child-starts-once")
@Promise("queued-runs-in-order")
async def test_each_line_keeps_its_order_and_its_results(postgres_url):
    world = SimpleNamespace(script=first_waits, hook=nothing, hooks=[], loads=0)
    cls = world.cls = till_class(world)
    lines = {"a": [0, 5, 3, 4, 1], "b": [0, 6, 9, 7, 8]}
    async with host_of(world, postgres_url) as node:
        runs = [
            (key, await node.entity(cls, key).post(cls.pay, n))
            for key, line in lines.items()
            for n in line
        ]
        await reach(node, 10)
    async with host_of(world, postgres_url) as node:
        tills = {key: node.entity(cls, key).within(60) for key in lines}
        results = await together(
            *(tills[key].result(cls.pay, key=run) for key, run in runs * 2),
            *(till.call(cls.do, ["opener", -1]) for till in tills.values()),
        )
        assert results[:20] == (lines["a"] + lines["b"]) * 2
        for key, line in lines.items():
            assert await tills[key].call(cls.do) == [-1, *line]


class GatedTrip(Trip):
    """A trip on a real host. An effect in `gates` waits for its event."""

    def __init__(self, script, *gated):
        super().__init__(None, "trio")
        self.script, self.gates = script, {name: trio.Event() for name in gated}

    async def effect(self, name):
        if name in self.gates:
            await self.gates[name].wait()
        await super().effect(name)

    async def start_and_cancel_in(self, name):
        await self.node.entity(self.cls, "p").post(self.cls.work)
        await until(lambda: self.gates[name].statistics().tasks_waiting)
        await self.call("cancel")


@Promise("failed-saga-is-undone")
@Promise("undo-arguments-and-retries")
@Promise("cancel-stops-new-steps")
@Promise("running-try-may-finish")
async def test_the_next_host_goes_on_with_the_undos(postgres_url):
    async def script(job, run):
        await job.book(run, "a")
        with suppress(Rejected):
            await job.book(run, "refused")
        for name in "bcd":
            await job.book(run, name)

    trip = GatedTrip(script, "c")
    trip.troubles = {"refused": [Rejected()], "-b": [RetryAfter(DAY)]}
    async with host_of(trip, postgres_url) as node:
        await trip.start_and_cancel_in("c")
        trip.gates["c"].set()
        await reach(node, 1, f"{waits_in('(undo) b')} and expires < 1::bigint << 62")
    async with host_of(trip, postgres_url) as node:
        assert not trip.ends
        [(id_,)] = await node.store.database().read("select id from ck_task")
        assert await repairs.request(node._runtime, "job/p", "retry", id_, 60)
        await reach(node, 0)
    assert trip.seen == ["a", "b", "c", "-c", "-b", "-a"]
    assert [trip.undone[name].result for name in "abc"] == ["A", "B", "C"]


@Promise("cancel-waits-for-final-step")
@Promise("final-step-keeps-earlier-steps")
async def test_a_cancel_waits_for_a_final_step_on_the_next_host(postgres_url):
    async def script(job, run):
        await job.book(run, "charge")
        await job.ship(run)
        await job.book(run, "gift")

    trip = GatedTrip(script, "ship")
    trip.troubles["ship"] = [RetryAfter(DAY)]
    async with host_of(trip, postgres_url) as node:
        await trip.start_and_cancel_in("ship")
        trip.gates["ship"].set()
        await reach(node, 1, f"{waits_in('ship')} and expires < 1::bigint << 62")
    async with host_of(trip, postgres_url) as node:
        [(id_,)] = await node.store.database().read("select id from ck_task")
        assert await repairs.request(node._runtime, "job/p", "retry", id_, 60)
        await reach(node, 0)
    run = trip.ends["p"]
    assert (run.outcome, run.final_outcome) == ("cancelled", "done")
    assert trip.seen == ["charge", "ship"]
