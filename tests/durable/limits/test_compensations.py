"""No step that `gather` leaves in a line acts after a compensation, or after the end."""

import asyncio  # noqa: TID251
from contextlib import suppress
from functools import partial

import pytest
import trio

from clusterkit import Limit, Rejected
from tests.durable.tasks.sagas import Saga, once

SLOW = Limit("slow", rate=(1, 3))


async def refuse() -> None:
    raise Rejected


async def one_by_one(*steps):
    for task in [*map(asyncio.create_task, steps)]:
        await task


@pytest.mark.parametrize(
    "form",
    [
        "plain",
        *(
            form
            for form in ("tasks", "nested", "gathered", "killed", "retried", "ended")
        ),
    ],
)
@once
async def test_no_hotel_is_booked_after_its_cancellation(sim, form):
    async def book(_, run):
        with suppress(Rejected):
            await (one_by_one if form == "tasks" else asyncio.gather)(
                run.step("flight", refuse, limit=SLOW),
                run.step("hotel", saga.effect, "hotel", limit=SLOW),
            )
        if form != "ended":
            undo = run.step("undo", saga.effect, "undo")
            await (asyncio.gather(undo) if form == "gathered" else undo)
            await run.sleep("rest", 5)

    saga = Saga(book, "asyncio", is_saga=True)
    if form == "nested":
        saga.script = lambda *args: saga.together(partial(book, *args))
    await saga.start(sim)
    await trio.sleep(2)
    if form == "killed":
        await saga.kill()
    elif form == "retried":
        await saga.repair("retry")
    await saga.end()
    await trio.sleep(3)
    assert saga.calls == ([] if form == "ended" else ["hotel", "undo"])


@pytest.mark.parametrize("caught", [(), (Rejected,)])
@once
async def test_a_failure_holds_up_no_other_branch_of_a_batch(sim, caught):
    async def act(key: str) -> None:
        await (refuse() if key == "a" else saga.effect(key))

    async def branch(run, key):
        with suppress(*caught):
            await run.step(key, act, key, limit=SLOW)
        await run.update(key.upper(), saga.effect, key.upper())

    async def script(_, run):
        await asyncio.gather(*(branch(run, k) for k in "abc"), return_exceptions=True)

    saga = Saga(script, "asyncio", is_saga=True)
    await saga.start(sim)
    await saga.end()
    assert "".join(saga.calls) == "A" * len(caught) + "bBcC"


@once
async def test_a_compensation_waits_only_for_the_first_try(sim):
    async def down() -> None:
        raise OSError

    async def script(_, run):
        step = partial(run.step, limit=SLOW)
        with suppress(Rejected):
            await asyncio.gather(step("flight", refuse), step("hotel", down))
        return await step("undo", saga.effect, "undo")

    saga = Saga(script, "asyncio", is_saga=True)
    await saga.start(sim)
    assert (await saga.end()).result == "undo"
