"""A condition sees a change before the messages and deadlines that come after it."""

from functools import partial

import pytest
import trio

from clusterkit import call
from tests.durable.tasks.sagas import Saga, on_both_loops, once
from tests.promises import Promise


@Promise("post-beats-deadline")
@on_both_loops
@pytest.mark.parametrize("rival", ["deadline", "message"])
@pytest.mark.parametrize("consumes", [False, True])
@once
async def test_behind_a_slow_handler(sim, loop, rival, consumes):
    async def script(order, run):
        def has_item():
            return order.state.items.pop() if consumes else order.state.items[0]

        async def branch(name, verb, argument):
            await verb(name, argument)
            saga.calls.append(name)

        await saga.together(
            *(partial(branch, name, run.until, has_item) for name in "ab"),
            partial(branch, "late", run.sleep, 2 if rival == "deadline" else 6),
        )

    saga = Saga(script, loop)

    class Order(saga.cls, kind="order"):
        @call
        async def put(self, items, seconds):
            await saga.sleep(seconds)
            self.state.items = items

    saga.cls = Order
    await saga.start(sim)
    async with trio.open_nursery() as nursery:
        for seconds in (0.5, 3):
            await trio.sleep(0.2)
            nursery.start_soon(saga.call, "put", [1, 2], seconds)
        await trio.sleep(1)
        if rival == "message":
            await saga.call("put", [], 0)
    await saga.end()
    assert saga.calls[2:] == ["late"]


@once
async def test_one_that_is_cancelled_as_it_wakes_holds_up_nothing(sim):
    async def script(order, run):
        def condition():
            if order.state.items:
                scope.cancel()
            return len(order.state.items)

        with trio.CancelScope() as scope:
            await run.until("cancelled", condition)
        return scope.cancelled_caught

    await (saga := Saga(script)).start(sim)
    await trio.sleep(1)
    await saga.call("add", 1)
    assert (await saga.end()).result is True
