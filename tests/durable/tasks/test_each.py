"""`run.each` works through its items in a window, and a replay runs only the unfinished ones."""

import asyncio  # noqa: TID251
import gc
from collections import Counter, deque
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from functools import partial
from pathlib import PurePath
from typing import NamedTuple

import pytest
import trio

from clusterkit import Limit, Rejected, StepFailed
from clusterkit.sagas.steps import each, quota
from clusterkit.sagas.steps.simulated_restarts import SimulatedRestarts
from clusterkit.store.tasks.cursor_rows import (
    Item,
    ItemCounts,
    cursor_of,
    items_of,
    unfinished_in,
)
from clusterkit.store.tasks.step_rows import CANCELLED, OPEN, STUCK
from tests.durable.tasks.families import Family, nap
from tests.durable.tasks.saga_parts import act, refuse
from tests.durable.tasks.sagas import DAY, Saga, on_both_loops, once
from tests.durable.undo.trips import Trip
from tests.promises import Promise


@dataclass
class User:
    name: str
    roles: frozenset[str] = frozenset()


def batch(item, items, loop="asyncio", *, window=3, **options):
    """Return a saga that awaits `item(entity, run, value)` for each of its `items`."""

    async def script(order, run):
        await run.each(
            "rows", saga.items, partial(item, order, run), window=saga.window
        )

    saga = Saga(script, loop, is_saga=True, **options)
    saga.items, saga.window = items, window
    return saga


def mailing(items, loop="asyncio", **options):
    """Return a saga whose items take ten seconds each, and then have their effect."""

    async def mail(_, run, value):
        await run.sleep("wait", 10)
        await run.step("mail", saga.effect, repr(value))

    saga = batch(mail, items, loop, **options)
    return saga


async def redeploy(saga, **changes):
    await saga.sim.stop("a")
    vars(saga).update(changes)
    saga.node = await saga.sim.restart("a")


async def stuck_with(saga, after=5):
    await trio.sleep(after)
    row = saga.steps()[STUCK]
    assert row.status == OPEN
    return f"{row.error_type}: {row.error_message}"


@Promise("each-item-once")
@on_both_loops
@once
async def test_each_item_takes_effect_once_through_a_kill_and_a_stop(sim, loop):
    async def charge(order, n) -> None:
        ids.setdefault(n, set()).add(order.message_id)
        await saga.sleep(1 + n % 3)

    async def item(order, run, n):
        await run.step("charge", partial(charge, order), n)
        await run.update("record", lambda: order.state.items.append(n))

    saga, ids = batch(item, range(40), loop, window=4), {}
    await saga.start(sim)
    await trio.sleep(5.5)
    cursor = saga.steps()["rows/"]
    total, begun, finished = cursor_of(cursor)
    assert (total, begun - finished, len(unfinished_in(cursor))) == (40, 4, 4)
    assert finished > 4
    await saga.kill()
    await trio.sleep(8)
    await redeploy(saga)
    assert (await saga.end(200)).outcome == "done"
    assert sorted(saga.row()[1]["items"]) == [*range(40)]
    assert [len(one) for one in ids.values()] == [1] * 40
    assert len(set.union(*ids.values())) == 40


@once
async def test_items_without_steps_count_as_progress_between_kills(sim):
    async def item(_, __, n):
        await gate.acquire()
        saga.calls.append(n)

    saga, gate = batch(item, range(6), "trio", window=1), trio.Semaphore(0)
    await saga.start(sim)
    for _ in range(5):
        gate.release()
        await trio.sleep(20)
        await saga.kill()
    gate.release()
    assert (await saga.end()).outcome == "done"
    assert saga.calls == [*range(6)]


@once
async def test_the_simulator_shows_that_a_replay_loses_variables(sim):
    async def script(_, run):
        async def item(n):
            await run.step("work", act, saga, f"{n}", 1)
            seen.append(n)

        seen = []
        await run.each("rows", range(300), item, window=10)
        return seen

    saga = Saga(script, "asyncio", is_saga=True)
    await saga.start(sim)
    assert (await saga.end(60)).result == []
    assert len(saga.calls) == 300


@pytest.mark.parametrize("items", [[], (), range(0), range(10**18, 0)])
@once
async def test_no_items_take_one_row(sim, items):
    async def script(_, run):
        await run.each("rows", items, saga.effect)
        await run.sleep("night", 5)

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    await trio.sleep(1)
    assert saga.steps().keys() == {"rows/", "night"}
    assert cursor_of(saga.steps()["rows/"]) == ItemCounts(0, 0, 0)
    assert (await saga.end()).outcome == "done"


@pytest.mark.parametrize("items", [[], ["a"]])
@once
async def test_a_call_that_is_cancelled_as_it_begins_stays_cancelled(sim, items):
    async def script(_, run):
        with trio.CancelScope() as scope:
            scope.cancel()
            await run.each("rows", items, saga.effect)
        await run.sleep("night", 30)

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    await trio.sleep(2)
    await saga.kill()
    assert (await saga.end(60)).outcome == "done"
    assert not saga.calls


@on_both_loops
@once
async def test_a_huge_range_is_parked_and_cancelled(sim, loop):
    async def item(_, run, n):
        try:
            await run.sleep("wait", DAY)
        finally:
            await run.step("release", saga.effect, f"release {n}")

    saga = batch(item, range(10**18), loop, window=2)
    await saga.start(sim)
    await saga.parked()
    await sim.skip(DAY)
    await saga.parked()
    await saga.call("cancel")
    assert (await saga.end()).outcome == "cancelled"
    assert sorted(saga.calls) == [f"release {n}" for n in range(4)]


@once
async def test_items_are_copied_at_the_call_and_hashed_before_they_change(sim):
    async def script(_, run):
        async def item(user):
            users.clear()
            user.name = user.name.upper()
            await run.sleep("wait", 20)
            await run.step("mail", saga.effect, user.name)

        users = [User(name) for name in "abc"]
        await run.each("rows", users, item, window=2)

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    assert (await saga.end(100)).outcome == "done"
    assert sorted(saga.calls) == ["A", "B", "C"]
    assert len(saga.attempts) > 2


@Promise("each-item-once")
@pytest.mark.parametrize(
    "order", ["fedcba", "abdcef", "abecdf", "abcde", "abcdefg", "a"]
)
@once
async def test_other_items_make_the_saga_stuck_until_they_are_back(sim, order):
    users = [User(name) for name in "abcdef"]
    saga = mailing(users, window=2)
    await saga.start(sim)
    await trio.sleep(15)
    await redeploy(saga, items=[User(name) for name in order])
    assert "gets other items than when it began" in await stuck_with(saga, 30)
    assert len(saga.calls) == 2
    await redeploy(saga, items=users)
    assert (await saga.end(900)).outcome == "done"
    assert sorted(saga.calls) == [*map(repr, users)]


@once
async def test_the_last_item_to_begin_is_compared_after_its_end(sim):
    async def item(_, run, name):
        await run.sleep("wait", DAY if name == "a" else 0)

    saga = batch(item, [*"abc"], window=2)
    await saga.start(sim)
    await trio.sleep(2)
    assert unfinished_in(saga.steps()["rows/"]) == [0]
    await redeploy(saga, items=[*"abd"])
    await sim.skip(DAY)
    assert "gets other items" in await stuck_with(saga)


@once
async def test_an_operator_accepts_items_that_have_kept_their_indexes(sim):
    saga = mailing([*"abcd"], window=2)
    await saga.start(sim)
    await trio.sleep(15)
    await redeploy(saga, items=[*"ABCDE"])
    await stuck_with(saga, 30)
    assert await saga.repair("retry")
    assert (await saga.end(60)).outcome == "done"
    assert sorted(saga.calls) == [*map(repr, "CDEab")]


@once
async def test_equal_items_may_be_built_in_another_way(sim):
    def items(order):
        entity = saga.node.entity(saga.cls, "other")
        return [dict.fromkeys(order), User("a", frozenset(order)), entity, 1.5]

    saga = mailing(None, window=4)
    await saga.start(sim, begins=False)
    saga.items = items([0, 8, 16])
    await saga.call("begin")
    await trio.sleep(2)
    await redeploy(saga)
    saga.items = items([16, 8, 0])
    assert (await saga.end()).outcome == "done"


@once
async def test_the_store_cannot_tell_the_items_of_a_secret_saga(sim, monkeypatch):
    saga = mailing([1, 2], secret=True)
    await saga.start(sim)
    await trio.sleep(1)
    first = saga.steps()["rows/"].notes.origin[2]
    monkeypatch.setattr("clusterkit.sagas.steps.divergence._SECRET_KEY", b"other")
    await redeploy(saga)
    assert (await saga.end()).outcome == "done"
    await saga.call("begin")
    await trio.sleep(1)
    assert saga.steps()["rows/"].notes.origin[2] != first
    saga.items = [2, 1]
    await stuck_with(saga, 20)
    assert len(saga.calls) == 2


Region = Enum("Region", "EAST WEST")


class Pair(NamedTuple):
    number: int
    region: Region


UNSENDABLE = {
    "members": [*Region],
    "named tuples": [Pair(1, region) for region in Region],
    "ranges": [range(10), range(10, 20)],
    "paths": [PurePath("a"), PurePath("b")],
    "large numbers": [2**80, 2**81],
    "counters": [Counter("a"), Counter("b")],
}


@pytest.mark.parametrize("form", UNSENDABLE)
@once
async def test_items_may_be_data_that_no_message_holds(sim, form):
    saga = mailing(items := UNSENDABLE[form])
    await saga.start(sim)
    await trio.sleep(1)
    await redeploy(saga, items=items[::-1])
    assert "other items" in await stuck_with(saga)
    await redeploy(saga, items=items)
    assert (await saga.end(900)).outcome == "done"


@pytest.mark.parametrize(
    ("items", "window", "error"),
    [
        ("abc", 1, "TypeError: run.each needs a list, tuple or range, not a str"),
        (b"abc", 1, "not a bytes"),
        ({1}, 1, "not a set"),
        (iter([1]), 1, "not a list_iterator"),
        ([1], 0, "window must be"),
        ([1], 1001, "window must be"),
        ([1], True, "window must be"),
        ([object()], 1, "EncodeError: the step 'rows/' of the task work cannot encode"),
    ],
)
@once
async def test_a_wrong_call_begins_nothing_and_can_be_mended(sim, items, window, error):
    saga = mailing(items, window=window)
    await saga.start(sim)
    assert error in await stuck_with(saga)
    await redeploy(saga, items=deque([7]), window=1)
    assert (await saga.end(900)).outcome == "done"
    assert saga.calls == ["7"]


@pytest.mark.parametrize(
    ("first", "second", "error"),
    [
        ("each rows", "each rows", "is used twice"),
        ("step rows/", "each rows", "is used twice"),
        ("each rows", "step rows/", "is used twice"),
        ("step rows/0/x", "each rows", "is named like a step in an item"),
        ("each rows", "step rows/0/x", "is named like a step in an item"),
        ("each rows", "each rows/0", "is named like a step in an item"),
        ("each rows/0", "each rows", "is named like a step in an item"),
        ("step a", "each " + "n" * 225, "at most 224 are allowed"),
        ("step rows", "each rows", None),
        ("step rows/all", "each rows", None),
        ("each rows", "step rows/0", None),
        ("each rows/x", "each rows", None),
    ],
)
@once
async def test_no_two_steps_share_a_name(sim, first, second, error):
    async def script(_, run):
        for verb, name in map(str.split, (first, second)):
            if verb == "step":
                await run.step(name, saga.effect, name)
            else:
                await run.each(name, [name], partial(run.step, "x", saga.effect))

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    if error:
        assert error in await stuck_with(saga)
    else:
        assert (await saga.end()).outcome == "done"
    assert len(saga.calls) == (1 if error else 2)


def test_a_name_tells_its_items():
    cursors = {"pages/", "pages/7/lines/"}
    outer, inner = Item("pages/", 7), Item("pages/7/lines/", 12)
    assert items_of("pages/7/lines/12/a/3/b", cursors) == [outer, inner]
    assert items_of("pages/7/lines/", cursors) == [outer]
    for name in "pages/", "pages/7", "pages/07/a", "other/7/a":
        assert items_of(name, cursors) == []


@once
async def test_only_the_code_of_a_saga_has_each(sim):
    async def script(_, run):
        await run.each("rows", [1], saga.effect)

    saga = Saga(script, attempts=1)
    await saga.start(sim)
    assert "only a saga has run.each" in str((await saga.end()).error)

    async def in_step(_, run):
        await run.step("outer", run.each, "rows", [1], saga.effect)

    await sim.stop("a")
    saga = Saga(in_step, is_saga=True)
    await saga.start(sim)
    await trio.sleep(5)
    assert "is inside another step" in saga.steps()["outer"].error_message
    assert not saga.calls


@on_both_loops
@once
async def test_calls_nest_repeat_and_run_side_by_side(sim, loop, monkeypatch):
    async def script(order, run):
        async def line(text):
            busy[text] = None
            widths.append(sum(one[0] == text[0] for one in busy))
            await run.sleep("wait", 1)
            await run.update("record", order.history.append, text)
            await run.step("note", saga.effect, text)
            del busy[text]

        async def page(name):
            lines = await run.step("read", lambda: [f"{name}{n}" for n in range(4)])
            await run.each("lines", lines, line)

        for book in "ab", "cd":
            busy.clear()
            await saga.together(
                *(
                    partial(run.each, f, [f"{f}x", f"{f}y", f"{f}z"], page, window=2)
                    for f in book
                )
            )
        await run.sleep("night", 3)

    monkeypatch.setattr(each, "MAX_WINDOW", 4)
    monkeypatch.setattr("clusterkit.TaskRun.each.__kwdefaults__", {"window": 4})
    saga, busy, widths = Saga(script, loop, is_saga=True), {}, []
    await saga.start(sim)
    await trio.sleep(2.5)
    await saga.kill()
    assert (await saga.end(100)).outcome == "done"
    assert len(saga.calls) == len({*saga.calls}) == 48
    assert max(widths) == 4


@pytest.mark.parametrize("window", [1, 6])
@once
async def test_a_deploy_changes_the_window(sim, window):
    saga = mailing(range(20), window=3)
    await saga.start(sim)
    await trio.sleep(5)
    await redeploy(saga, window=window)
    await trio.sleep(10)
    assert len(unfinished_in(saga.steps()["rows/"])) == window
    assert (await saga.end(300)).outcome == "done"
    assert sorted(map(int, saga.calls)) == [*range(20)]


@on_both_loops
@once
async def test_a_failure_cancels_the_window_in_each_replay(sim, loop):
    async def script(_, run):
        async def item(n):
            if n == 4:
                await run.step("check", refuse, saga, 1)
            await run.step("work", act, saga, f"work {n}", 2 if n < 3 else 9)

        try:
            await run.each("rows", range(100), item, window=3)
        except Rejected:
            await run.step("apologize", saga.effect, "apologize")
        await run.sleep("night", DAY)

    saga = Saga(script, loop, is_saga=True)
    await saga.start(sim)
    await trio.sleep(5)
    await saga.kill()
    await trio.sleep(30)
    cursor = saga.steps()["rows/"]
    assert (cursor.status, cursor_of(cursor)) == (CANCELLED, ItemCounts(100, 6, 3))
    await sim.skip(DAY)
    assert (await saga.end()).outcome == "done"
    assert sorted(saga.calls) == ["apologize", "work 0", "work 1", "work 2"]


@on_both_loops
@once
async def test_of_failures_at_one_moment_the_first_item_wins(sim, loop):
    async def item(_, __, n):
        raise Rejected(n)

    saga = batch(item, range(50), loop, window=50)
    await saga.start(sim)
    assert (await saga.end()).error.args == (0,)


@on_both_loops
@once
async def test_a_bug_in_an_item_cleans_up_no_other_item(sim, loop):
    async def item(_, run, n):
        try:
            await run.step("work", act, saga, f"work {n}", 1 + n % 2 * 2)
            if saga.has_bug and n == 0:
                raise NameError
        finally:
            if n:
                await run.step("release", saga.effect, f"release {n}")

    saga = batch(item, range(2), loop)
    saga.has_bug = True
    await saga.start(sim)
    assert "NameError" in await stuck_with(saga)
    await redeploy(saga, has_bug=False)
    assert (await saga.end(900)).outcome == "done"
    assert saga.calls == ["work 0", "work 1", "release 1"]


@on_both_loops
@once
async def test_the_saga_can_catch_any_other_error_of_an_item(sim, loop):
    async def script(_, run):
        async def item(seconds):
            async with run.timeout("patience", seconds):
                await run.sleep("wait", DAY)

        try:
            await run.each("rows", [9, 1, 9], item)
        except TimeoutError:
            await run.step("apologize", saga.effect, "apologize")

    saga = Saga(script, loop, is_saga=True)
    await saga.start(sim)
    assert (await saga.end(5)).outcome == "done"
    assert saga.calls == ["apologize"]


@on_both_loops
@once
async def test_a_timeout_around_it_or_in_an_item_expires_again(sim, loop):
    async def script(order, run):
        async def item(n):
            try:
                async with run.timeout("patience", 4):
                    await run.until("go", lambda: n in order.state.items)
            except TimeoutError:
                await run.step("late", saga.effect, f"late {n}")

        with suppress(TimeoutError):
            async with run.timeout("all", 10):
                await run.each("rows", range(100), item, window=2)
        await run.step("report", saga.effect, "report")
        await run.sleep("night", DAY)

    saga = Saga(script, loop, is_saga=True)
    await saga.start(sim)
    await saga.call("add", 1)
    await trio.sleep(12)
    await saga.kill()
    await sim.skip(DAY)
    assert (await saga.end(60)).outcome == "done"
    assert sorted(saga.calls) == [*(f"late {n}" for n in (0, 2, 3, 4)), "report"]


@pytest.mark.parametrize("slow", ["try", "queued try", "cancelled child"])
@once
async def test_a_failure_delays_only_its_item(sim, slow):
    async def job(_, run, __):
        try:
            await run.sleep("work", DAY)
        finally:
            await run.sleep("clean", 50)

    async def first(order, run):
        with suppress(Rejected, TimeoutError):
            if slow == "cancelled child":
                async with run.timeout("patience", 1):
                    await saga.child(order, run, 1)
            limit = Limit("slow", concurrency=1) if slow == "queued try" else None
            await asyncio.gather(
                run.step("check", refuse, saga, 1),
                run.step("book", act, saga, "book", 50, limit=limit),
            )
        await run.step("compensate", saga.effect, "compensate")

    async def script(order, run):
        async def item(n):
            if n == 0:
                await first(order, run)
            else:
                await asyncio.gather(run.step("work", act, saga, "work", 1))

        await run.each("rows", range(10), item, window=2)

    saga = Family(script, job, undo=slow == "cancelled child" or False)
    await saga.start(sim)
    await trio.sleep(20)
    assert saga.calls == ["work"] * 9
    assert (await saga.end(100)).outcome == "done"
    assert saga.calls[9:] == ["book"] * (slow != "cancelled child") + ["compensate"]


@once
async def test_items_share_a_limit_and_an_operator_retries_their_steps(sim):
    async def work(n) -> None:
        if n == 1 and saga.is_down:
            raise OSError
        await act(saga, f"{n}", 1)

    async def item(_, run, n):
        await run.step("work", work, n, limit=Limit("bank", concurrency=2))

    saga = batch(item, range(8), window=4)
    saga.is_down = True
    await saga.start(sim)
    await trio.sleep(3)
    assert len(saga.calls) <= 6
    await trio.sleep(200)
    assert saga.steps().keys() == {"rows/", "rows/1/work"}
    saga.is_down = False
    assert await saga.repair("retry")
    assert (await saga.end(3)).outcome == "done"
    assert sorted(saga.calls) == [*"01234567"]


@on_both_loops
@once
async def test_a_failure_undoes_the_steps_before_it_and_the_unfinished_children(
    sim, loop
):
    async def script(job, run):
        async def item(key):
            await run.child("job", job.node.entity(trip.cls, key), trip.cls.work)

        await job.book(run, "open")
        await run.each("rows", [*"abcd"], item, window=2)

    async def child(job, run):
        await job.book(run, job.key)
        await run.sleep("work", {"a": 1, "b": 50, "c": 2}[job.key])
        if job.key == "c":
            raise Rejected

    trip = Trip(sim, loop)
    await trip.begin(script, child)
    await trio.sleep(20)
    assert trip.ends["p"].outcome == "failed"
    assert sorted(trip.seen[:4]) == [*"abc", "open"]
    assert trip.seen[4:] == ["-c", "-b", "-open"]


@once
async def test_a_step_in_an_item_cannot_be_final(sim):
    async def item(_, run, n):
        await run.step("ship", saga.effect, n, final=True)

    saga = batch(item, ["a"], undo=True)
    await saga.start(sim)
    assert "is in run.each, which forgets it" in await stuck_with(saga)
    assert not saga.calls


@once
async def test_items_have_a_quota_of_their_own(sim, monkeypatch):
    async def item(_, run, count):
        for n in range(count):
            await run.sleep(f"wait {n}", 1)

    monkeypatch.setattr(quota, "MAX_STEPS", 2)
    monkeypatch.setattr(quota, "MAX_ITEM_STEPS", 12)
    saga = batch(item, [3, 3, 3, 3, 13], window=3)
    await saga.start(sim)
    assert "have at most 12 steps" in await stuck_with(saga, 30)
    assert cursor_of(saga.steps()["rows/"]) == ItemCounts(5, 5, 4)


@pytest.mark.parametrize("after", [8, 40], ids=["running", "ended"])
@once
async def test_an_erasure_finds_the_children_of_finished_items(sim, after):
    async def script(order, run):
        async def page(numbers):
            if not numbers:
                await run.sleep("night", 30)
            await run.each("rows", numbers, partial(saga.child, order, run))

        await run.each("pages", [[1, 2], []], page, window=1)

    saga, outcomes = (
        Family(script, nap),
        "select key from ck_task_outcome where kind = 'job'",
    )
    await saga.start(sim)
    await trio.sleep(after)
    assert {*saga.store.execute(outcomes)} == {("1",), ("2",)}
    await saga.node.erase(saga.cls, "k")
    assert not saga.store.execute(outcomes)


def entries_of(root):
    """Count the entries of the containers that the saga's own objects hold."""
    # Only a simulation has restarts, and keeps copies of arguments for them.
    seen, waiting, count = {id(root)}, [root], 0
    while waiting:
        one = waiting.pop()
        if isinstance(one, dict | list | set | deque | tuple):
            count += len(one)
        elif isinstance(one, SimulatedRestarts) or not type(one).__module__.startswith(
            "clusterkit.sagas."
        ):
            continue
        new = {id(part): part for part in gc.get_referents(one) if id(part) not in seen}
        seen.update(new)
        waiting += new.values()
    return count


@Promise("each-item-once")
@pytest.mark.parametrize("undo", [False, True])
@once
async def test_rows_and_memory_do_not_grow_with_the_items(sim, undo):
    async def check(order) -> None:
        raise Rejected(order.message_id)

    async def script(order, run):
        async def item(n):
            async with run.timeout("patience", DAY):
                await saga.child(order, run, n + 1, name="job")
                await run.until("go", lambda: True, timeout=DAY)
            with suppress(Rejected, StepFailed):
                await run.step(
                    "check", partial(check, order), limit=Limit("a", concurrency=9)
                )
            await run.each("inner", [1], partial(run.sleep, "wait"))
            if n in (6, 36):
                sizes[n] = len(saga.steps()), entries_of(run.steps)

        await run.each("rows", range(40), item, window=2)

    saga, sizes = Family(script), {}
    if undo:
        own = Saga(script, "asyncio", is_saga=True, undo=True)
        saga.cls, saga.ends = own.cls, own.ends
    await saga.start(sim)
    assert (await saga.end(200)).outcome == "done"
    (rows, entries), (later_rows, later_entries) = sizes.values()
    assert max(rows, later_rows) <= 12
    assert later_entries < entries + 25
