"""Races, task groups and semaphores in a saga with undos leave no half of an order."""

import asyncio  # noqa: TID251
from functools import partial

import pytest
import trio

from clusterkit import Rejected
from tests.durable.tasks.sagas import events, on_both_loops, once
from tests.durable.undo.trips import Trip
from tests.promises import Promise


async def race(trip, *functions):
    if trip.loop == "asyncio":
        tasks = [asyncio.create_task(function()) for function in functions]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            task.cancel()
        return

    async def run(function):
        await function()
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for function in functions:
            nursery.start_soon(run, function)


def standing(trip):
    return sorted(n for n in trip.seen if n[0] != "-" and f"-{n}" not in trip.seen)


@Promise("abandoned-step-is-undone")
@on_both_loops
@once
async def test_each_of_many_races_keeps_one_winner(sim, loop):
    async def buy(job, run):
        def pair(item):
            return [partial(job.book, run, f"{item}{at}") for at in "ab"]

        await trip.together(*(partial(race, trip, *pair(item)) for item in range(8)))

    trip = Trip(sim, loop)
    trip.troubles = {f"{item}{at}": [1] for item in range(8) for at in "ab"}
    await trip.begin(buy)
    sim.store("db").latency(0.01)
    assert (await trip.end()).outcome == "done"
    assert [name[0] for name in standing(trip)] == [*"01234567"]


@Promise("abandoned-step-is-undone")
@on_both_loops
@pytest.mark.parametrize("lag", [0.005, 0, 0.015, 0.5])
@once
async def test_a_final_step_keeps_no_loser_of_an_earlier_race(sim, loop, lag):
    async def send(job, run):
        await race(trip, partial(job.book, run, "a"), partial(job.book, run, "b"))
        await job.ship(run)

    trip = Trip(sim, loop)
    trip.troubles = {"a": [1], "b": [1 + lag], "ship": [10, 10]}
    await trip.begin(send)
    sim.store("db").latency(0.01)
    await trio.sleep(5)
    await trip.call("cancel")
    await trip.end()
    assert standing(trip) in (["a", "ship"], ["b", "ship"])


@Promise("timeout-stops-new-work")
@on_both_loops
@pytest.mark.parametrize("depth", [0, 1, 2])
@pytest.mark.parametrize("refused_after", [25, 35])
@once
async def test_a_deadline_outlasts_a_group_that_fails_across_it(
    sim, loop, refused_after, depth
):
    async def flight(job, run):
        await run.sleep("asking", refused_after)
        raise Rejected("sold out")

    async def book(job, run, depth):
        if depth:
            await trip.together(partial(book, job, run, depth - 1))
            return
        try:
            await trip.together(
                partial(flight, job, run), partial(job.book, run, "hotel")
            )
        except* Rejected:
            await job.book(run, "train")
        await run.sleep("approval", 3600)

    async def plan(job, run):
        async with run.timeout("deadline", 30):
            await book(job, run, depth)

    trip = Trip(sim, loop)
    trip.troubles["hotel"] = [40]
    await trip.begin(plan)
    run = await trip.end(within=60)
    assert (run.outcome, trip.seen) == ("failed", ["hotel", "-hotel"])


@once
async def test_a_group_that_has_failed_before_the_deadline_cancels_nothing(sim):
    async def refused(job, run):
        await run.sleep("asking", 1)
        raise Rejected("sold out")

    async def plan(job, run):
        async with run.timeout("deadline", 30):
            try:
                await trip.together(partial(refused, job, run))
            except* Rejected:
                await job.book(run, "train")

    trip = Trip(sim)
    await trip.begin(plan)
    assert ((await trip.end()).outcome, trip.seen) == ("done", ["train"])


@pytest.mark.parametrize("is_in_branch", [True, False])
@once
async def test_a_semaphore_of_trio_in_branches_is_logged(sim, is_in_branch, caplog):
    async def plan(job, run):
        async def one(name):
            if is_in_branch:
                await pool.acquire()
            await job.book(run, name)
            pool.release()

        pool = trio.Semaphore(2)
        async with trio.open_nursery() as nursery:
            for name in "abcde":
                if not is_in_branch:
                    await pool.acquire()
                nursery.start_soon(one, name)

    trip = Trip(sim, "trio")
    await trip.begin(plan)
    await trip.end()
    assert len(events(caplog, "branches_queued")) == is_in_branch


@Promise("undo-arguments-and-retries")
@pytest.mark.parametrize("form", ["race", "gather"])
@pytest.mark.parametrize("cancel_at", [10, 1.5])
@once
async def test_a_try_that_outlasts_a_bug_is_stored(sim, form, cancel_at):
    async def buy(job, run):
        async def fast():
            await job.book(run, "a")
            if form == "gather":
                raise NameError("a bad release")

        async def slow():
            await job.book(run, "b")
            await job.book(run, "c")

        if form == "gather":
            await asyncio.gather(fast(), slow())
        await race(trip, fast, slow)
        raise NameError("a bad release")

    trip = Trip(sim)
    trip.troubles = {"a": [1], "b": [2, 1000]}
    await trip.begin(buy)
    await trio.sleep(cancel_at)
    await trip.call("cancel")
    assert (await trip.end()).outcome == "cancelled"
    assert (trip.undone["b"].result, standing(trip)) == ("B", [])
    assert trip.seen.count("b") == 1
