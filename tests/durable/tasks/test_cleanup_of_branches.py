"""The replay of a cancelled saga cancels each branch where the interrupted run has left it."""

import asyncio  # noqa: TID251
from contextlib import suppress

import pytest
import trio

from clusterkit import Rejected
from tests.durable.tasks.rentals import Rental, beside
from tests.durable.tasks.sagas import DAY, on_both_loops, once
from tests.promises import Promise

in_each_form = pytest.mark.parametrize("form", ["trio", "group", "gather", "wait"])


def loop_of(form):
    return "trio" if form == "trio" else "asyncio"


@Promise("cancel-runs-finally")
@in_each_form
@pytest.mark.parametrize("place", ["before", "inside"])
@pytest.mark.parametrize("has_crash", [False, True])
@once
async def test_the_cancel_waits_for_a_branch_between_its_steps(
    sim, form, place, has_crash
):
    async def script(film, run):
        async def scene(name):
            if name == "a":
                await run.sleep("rest", DAY)
            elif place == "before":
                await film.do(run, "rent")
                await film.ask_slowly()
                try:
                    await film.do(run, "work")
                finally:
                    await film.do(run, "remove")
            else:
                try:
                    await film.do(run, "rent")
                finally:
                    await film.do(run, "work")
                    await film.ask_slowly()
                    await film.do(run, "remove")

        await beside(form, scene, "ab")

    rental = Rental(sim, script, loop_of(form))
    rental.troubles = {"work": 20, "remove": 5}
    await rental.begin()
    await rental.cancel()
    if has_crash:
        await trio.sleep(1.2)
        await rental.replace_host("crash")
    assert await rental.end() == ["rent", "work", "remove", "hook cancelled"]


@in_each_form
@once
async def test_a_branch_that_waits_for_others_does_not_delay_the_hook(sim, form):
    async def script(film, run):
        lock = (trio if form == "trio" else asyncio).Semaphore(1)

        async def scene(name):
            await film.do(run, name)
            async with lock:
                await run.sleep(f"rest {name}", DAY)

        await film.do(run, "plan")
        await beside(form, scene, "ab")

    rental = Rental(sim, script, loop_of(form))
    await rental.begin()
    await rental.replace_host()
    await rental.cancel()
    await trio.sleep(0.5)
    assert rental.seen[-1] == "hook cancelled"


@Promise("cancel-runs-finally")
@pytest.mark.parametrize("form", ["group", "gather"])
@pytest.mark.parametrize("depth", ["method", "branch"])
@once
async def test_a_group_that_fails_leaves_the_outer_block_its_steps(sim, form, depth):
    async def script(film, run):
        async def shot(name):
            try:
                await run.sleep(f"rest {name}", DAY)
            finally:
                await film.do(run, f"save {name}")

        async def scene(name):
            try:
                await beside("group", shot, name)
            except* Rejected:
                pass
            finally:
                await film.do(run, "remove")

        await (scene("a") if depth == "method" else beside(form, scene, "a"))

    rental = Rental(sim, script)
    rental.troubles = {"save a": Rejected(), "remove": 1}
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["save a", "remove", "hook cancelled"]


@Promise("cancel-runs-finally")
@once
async def test_the_cancelled_method_may_have_a_timer(sim):
    async def script(film, run):
        try:
            await run.sleep("rest", DAY)
        except asyncio.CancelledError:
            await asyncio.sleep(0.1)
            raise
        finally:
            await film.do(run, "remove")

    rental = Rental(sim, script)
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["remove", "hook cancelled"]


@on_both_loops
@pytest.mark.parametrize("state", ["parked", "working"])
@once
async def test_undos_and_expired_blocks_do_not_delay_the_cleanup(sim, loop, state):
    async def script(film, run):
        await film.do(run, "pay", undo=film.refund)
        with suppress(TimeoutError):
            async with run.timeout("asking", 1):
                await run.sleep("ask", DAY)
        try:
            await film.do(run, "work")
            await run.sleep("rest", DAY)
        finally:
            await film.do(run, "remove")

    rental = Rental(sim, script, loop, undo=True)
    rental.troubles["work"] = 0 if state == "parked" else DAY
    await rental.begin()
    await rental.cancel()
    await trio.sleep(0.5)
    assert rental.seen == ["pay", "work", "remove", "refund pay", "hook cancelled"]


@once
async def test_a_timer_limits_a_step_of_the_cancelled_method(sim):
    async def script(film, run):
        try:
            await run.sleep("rest", DAY)
        finally:
            await film.do(run, "ask")
            with suppress(TimeoutError):
                async with asyncio.timeout(5):
                    await film.do(run, "save")
            await film.do(run, "remove")

    rental = Rental(sim, script)
    rental.troubles["save"] = DAY
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["ask", "save", "remove", "hook cancelled"]


@Promise("cancel-runs-finally")
@pytest.mark.parametrize("form", ["trio", "group", "gather", "each"])
@once
async def test_each_branch_of_a_cleanup_runs_all_its_steps(sim, form):
    async def script(film, run):
        async def release(name):
            await film.do(run, f"stop {name}")
            await film.do(run, f"remove {name}")

        try:
            await run.sleep("rest", DAY)
        finally:
            if form == "each":
                await run.each("release", [*"abc"], release, window=2)
            else:
                await beside(form, release, "abc")

    rental = Rental(sim, script, loop_of(form))
    await rental.begin()
    await rental.cancel()
    *steps, hook = await rental.end()
    assert sorted(steps) == [f"{a} {b}" for a in ("remove", "stop") for b in "abc"]
    assert hook == "hook cancelled"
