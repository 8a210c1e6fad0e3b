"""The queues in which a step waits for earlier tries and deadlines."""

import asyncio  # noqa: TID251
from contextlib import suppress
from itertools import permutations

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from clusterkit import Limit, Rejected
from clusterkit.sagas.concurrency.deadline_order import DeadlineOrder
from clusterkit.sagas.concurrency.running_tries import RunningTries
from tests.promises import Promise

from .saga_parts import act, refuse
from .sagas import Saga, once


@Promise("steps-wait-for-cancelled-try")
def test_a_barrier_opens_when_all_tries_before_it_have_ended():
    for ends in permutations("abcde"):
        tries, barriers = RunningTries(None, {}), {}
        for names in "ab", "abc", "abcd":
            for name in names:
                tries.add(name)
            tries.add_barrier()
            barriers[names] = tries.barrier
        tries.add("e")
        for n, name in enumerate(ends, 1):
            tries.discard(name)
            for names, barrier in barriers.items():
                assert barrier.is_set() == ({*names} <= {*ends[:n]})
            assert tries.barrier is (None if barrier.is_set() else barrier)
        tries.add_barrier()
        assert tries.barrier is None


@Promise("replay-takes-same-path")
@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_passed_deadlines_go_first_and_in_their_order(is_cancelled):
    async def go_on(name):
        await order.wait(name)
        passed.append(name)

    order, passed = DeadlineOrder(trio.Event), []
    for name in "abc":
        order.add(name)
    async with trio.open_nursery() as nursery:
        for name in "xcyb":
            nursery.start_soon(go_on, name)
            await wait_all_tasks_blocked()
        assert (passed, order.is_empty) == ([], False)
        if is_cancelled:
            order.discard("a")
        else:
            nursery.start_soon(go_on, "a")
        await wait_all_tasks_blocked()
        assert (passed, order.is_empty) == ([*"abcxy"[is_cancelled:]], True)


@once
async def test_a_compensation_waits_for_the_lines_of_its_time_and_no_later_one(sim):
    slow = Limit("slow", rate=(1, 2))

    async def script(_, run):
        def queued(name):
            return run.step(name, saga.effect, name, limit=slow)

        async def sibling():
            await run.sleep("pause", 1)
            await queued("later")

        with suppress(Rejected):
            failing = run.step("flight", refuse, saga, 0.5)
            await asyncio.gather(*map(queued, "abc"), failing, sibling())
        await run.step("undo", saga.effect, "undo")
        with suppress(Rejected):
            await asyncio.gather(queued("d"), run.step("train", refuse, saga, 0.5))
        await run.step("undo again", saga.effect, "undo")

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    await saga.end()
    assert saga.calls == [*"abc", "undo", "later", "d", "undo"]


@once
async def test_a_wait_after_a_failure_begins_beside_the_running_tries(sim):
    async def script(_, run):
        with suppress(Rejected):
            hotel = run.step("hotel", act, saga, "hotel", 2)
            await asyncio.gather(hotel, run.step("flight", refuse, saga, 0.5))
        await run.sleep("sleep", 0.5)
        saga.calls.append(await run.until("until", lambda: "waited"))

    saga = Saga(script, "asyncio")
    await saga.start(sim)
    await saga.end()
    assert saga.calls == ["waited", "hotel"]
