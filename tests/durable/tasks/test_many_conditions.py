"""A change costs one turn for all the conditions that it leaves false, and wakes the others."""

from contextlib import suppress
from contextvars import ContextVar
from functools import partial

import pytest
import trio

from clusterkit import Rejected, RetryAfter
from clusterkit.durable.activation import DurableActivation
from clusterkit.durable.output_gate import OutputGate
from clusterkit.errors import NodeDown
from clusterkit.sagas.waits import conditions
from clusterkit.testing import simulate
from clusterkit.values.rows.row import EntityState
from tests.durable.tasks.sagas import Saga, on_both_loops, once
from tests.promises import Promise

WAITS = 30
number = ContextVar("number")


class NoSuchItem(Rejected, LookupError):
    pass


async def waiting(sim, condition, loop="asyncio"):
    """Return a saga with many waits. Its `calls` are the numbers of those that have ended."""

    async def wait(order, run, n):
        number.set(n)
        await run.until(str(n), lambda: condition(order, number.get()))
        saga.calls.append(n)

    def script(order, run):
        return saga.together(*(partial(wait, order, run, n) for n in range(WAITS)))

    saga = Saga(script, loop)
    saga.cls.idle = 3600
    await saga.start(sim)
    await trio.sleep(1)
    return saga


def calls_of(monkeypatch, cls, name):
    calls, method = [], getattr(cls, name)
    monkeypatch.setattr(cls, name, lambda *args: calls.append(1) or method(*args))
    return calls


async def add(saga, item):
    await saga.call("add", item)
    await trio.sleep(0.5)


def reads(order, n):
    return order.message_id and n in order.state.items


def takes_its_own(order, n):
    return n in order.state.items and [order.state.items.remove(n)]


def takes_any(order, n):
    return [order.state.items.pop()]


@on_both_loops
@once
async def test_false_conditions_share_a_turn_that_needs_no_store(
    sim, loop, monkeypatch
):
    saga = await waiting(sim, reads, loop)
    gated = calls_of(monkeypatch, OutputGate, "add")
    undos = calls_of(monkeypatch, EntityState, "undo")
    await add(saga, -1)
    assert (len(gated), len(undos)) == (1, 1)


@once
async def test_they_need_no_store_when_their_task_starts_again(sim, monkeypatch):
    saga = await waiting(sim, reads)
    gated = calls_of(monkeypatch, OutputGate, "add")
    await saga.kill()
    await add(saga, 5)
    await trio.sleep(10)
    assert saga.calls == [5]
    assert len(gated) < WAITS / 3


@pytest.mark.parametrize("condition", [reads, takes_its_own, takes_any])
@once
async def test_waits_that_end_one_by_one_take_few_turns(sim, condition, monkeypatch):
    saga = await waiting(sim, condition)
    turns = calls_of(monkeypatch, DurableActivation, "begin")
    for ended in range(1, WAITS + 1):
        await add(saga, ended * 7 % WAITS)
        assert len(saga.calls) == ended
    assert len(turns) <= 5 * WAITS


@Promise("until-change-once")
@pytest.mark.parametrize("writers", [{0}, {3, 4, 17}, set(range(0, WAITS, 2))])
@pytest.mark.parametrize("change", ["hides", "feigns", "logs"])
@once
async def test_a_false_one_that_writes_misleads_none(sim, writers, change, monkeypatch):
    def condition(order, n):
        if n not in writers:
            return n % 3 in order.state.items and not order.history.last_number
        if change == "logs":
            order.history.append("undone")
        else:
            order.state.items[:] = [] if change == "hides" else [0, 1, 2]
        return False

    monkeypatch.setattr(conditions, "PORTION", 8)
    saga = await waiting(sim, condition)
    await add(saga, 1)
    assert set(saga.calls) == set(range(1, WAITS, 3)) - writers
    await add(saga, 7)
    assert saga.row()[1]["items"] == [1, 7]


@once
async def test_an_error_is_stored_and_a_false_value_clears_it(sim):
    saga = await waiting(sim, lambda order, n: 0 / (sum(order.state.items) - n - 1))
    for failing in "01":
        await add(saga, 1)
        assert [n for n, step in saga.steps().items() if step.is_failing] == [failing]


@once
async def test_a_coroutine_is_awaited_by_its_task(sim):
    async def condition(order, n):
        return reads(order, n)

    saga = await waiting(sim, condition)
    await add(saga, 5)
    assert saga.calls == [5]


@once
async def test_a_task_is_not_parked_before_its_conditions_see_a_change(sim):
    saga = await waiting(sim, reads)
    await trio.sleep(2)
    parking = saga.node._runtime.registry.get("order/k").tasks.parking
    assert not parking.keeps_entity()
    parking.conditions.note_change()
    parking.select()
    assert parking.keeps_entity()
    assert not parking.selected


@once
async def test_a_consumed_fact_costs_the_others_one_more_check(sim, monkeypatch):
    saga = await waiting(sim, takes_any)
    checks = calls_of(monkeypatch, conditions.Conditions, "_check")
    await add(saga, 1)
    assert len(checks) == 2


def test_a_condition_that_exits_ends_the_program():
    async def script(order, run):
        def check() -> None:
            if order.state.items:
                saga.calls.append("exit")
                raise SystemExit

        await run.until("item", check)

    async def main(sim):
        await saga.start(sim)
        await trio.sleep(1)
        with suppress(NodeDown):
            await saga.call("add", 1)
        await trio.sleep(1)

    saga = Saga(script)
    with pytest.RaisesGroup(SystemExit, allow_unwrapped=True, flatten_subgroups=True):
        simulate(main)
    assert saga.calls == ["exit"]


@once
async def test_a_change_ends_the_pause_of_a_failed_condition(sim):
    async def script(order, run):
        def condition():
            if not order.state.items:
                raise RetryAfter(100)
            return run.try_number

        return await run.until("a", condition)

    await (saga := Saga(script)).start(sim)
    await trio.sleep(1)
    await saga.call("add", 1)
    assert (await saga.end(within=1)).result == 2


@once
async def test_a_rejection_is_no_missing_fact(sim):
    async def script(order, run):
        def condition():
            if order.state.items:
                raise NoSuchItem

        await run.until("a", condition)

    await (saga := Saga(script)).start(sim)
    await trio.sleep(1)
    await saga.call("add", 1)
    assert isinstance((await saga.end(within=1)).error, NoSuchItem)


@once
async def test_a_change_calls_each_false_one_once_and_in_order(sim, monkeypatch):
    def condition(order, n):
        called.append(n)
        return order.state.items[0] and n in true

    monkeypatch.setattr(conditions, "PORTION", 8)
    called, true = [], [0, 8, 9, 20, WAITS - 1]
    saga = await waiting(sim, condition)
    called.clear()
    await add(saga, 1)
    assert (called, saga.calls) == ([*range(WAITS), *true], true)


@once
async def test_a_false_one_that_writes_costs_few_more_calls_and_undos(sim, monkeypatch):
    def condition(order, n):
        called.append(n)
        order.state.count += n == 0

    called = []
    saga = await waiting(sim, condition)
    called.clear()
    undos = calls_of(monkeypatch, EntityState, "undo")
    await add(saga, 1)
    assert called[-WAITS:] == [*range(WAITS)]
    assert len(called) <= 3 * WAITS
    assert len(undos) <= 2 * WAITS.bit_length()
