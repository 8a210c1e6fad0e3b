"""What sagas cost the garbage collector, whose pauses grow with the objects that it tracks."""

import gc
import logging
import weakref
from contextlib import suppress
from functools import partial

import pytest
import trio

from clusterkit import StepFailed
from clusterkit.entities.handover import drain

from .sagas import IDLE, Saga, on_both_loops, once


class Request:
    """A local value, which lives as long as its frame."""


@pytest.fixture(autouse=True)
def _without_collector_and_log():
    gc.disable()
    logging.disable()  # a captured record holds its error
    yield
    logging.disable(logging.NOTSET)
    gc.enable()


@on_both_loops
@pytest.mark.parametrize("verb", ["step", "update"])
@once
async def test_a_pause_keeps_no_frame_of_the_failed_try(sim, loop, verb):
    requests = []

    async def refuse() -> None:
        requests.append(weakref.ref(request := Request()))
        raise ConnectionError(id(request))

    saga = Saga(lambda _, run: getattr(run, verb)("charge", refuse), loop, is_saga=True)
    await saga.start(sim)
    while not any(step.tries == 2 for step in saga.steps().values()):
        await trio.sleep(0.05)
    await trio.sleep(0.05)
    assert [request() for request in requests] == [None, None]


@on_both_loops
@once
async def test_a_task_that_has_caught_a_failure_ends_without_a_cycle(sim, loop):
    async def refuse() -> None:
        raise ConnectionError

    async def script(_, run):
        with suppress(StepFailed):
            await run.step("charge", refuse, tries=1)

    saga = Saga(script, loop)
    await saga.start(sim)
    run = weakref.ref(await saga.end())
    await saga.call("show")
    assert run() is None


@pytest.mark.parametrize("has_time", [True, False])
@once
async def test_a_shutdown_stops_few_sagas_at_once_while_it_has_time(
    sim, monkeypatch, has_time
):
    closing = []

    async def script(_, run):
        try:
            await run.sleep("rest", 3600)
        finally:
            activations = run.tasks.activation.host.activations()
            closing.append(sum(one.state == "closing" for one in activations))

    if not has_time:
        monkeypatch.setattr(drain, "halfway", lambda now, _: now)
    saga = Saga(script, is_saga=True)
    await saga.start(sim, begins=False)
    await saga.together(*(partial(saga.call, "begin", key=str(n)) for n in range(90)))
    await trio.sleep(1)
    await saga.node.shutdown()
    assert len(closing) == 90
    assert (max(closing) <= drain.SAGA_BATCH) == has_time
    assert saga.store.execute("select count(*), max(unfinished) from ck_task") == [
        (90, 0)
    ]


@on_both_loops
@pytest.mark.parametrize("rest", [None, 0.1, 3600], ids=["no saga", "ended", "parked"])
@once
async def test_an_entity_that_has_stopped_leaves_no_cycle(sim, loop, rest):
    saga = Saga(lambda _, run: run.sleep("rest", rest), loop, is_saga=True)
    await saga.start(sim, begins=rest is not None)
    await saga.call("add", 1)
    activation = weakref.ref(saga.node._runtime.registry.get("order/k"))
    await trio.sleep(3 * IDLE)
    saga.ends.clear()
    await saga.call("add", 1, key="other")  # loops may keep their latest item
    assert activation() is None


@on_both_loops
@once
async def test_a_task_that_is_refused_a_step_ends_without_a_cycle(sim, loop):
    async def script(_, run):
        try:
            await saga.sleep(3600)
        finally:
            await run.step("late", saga.effect, "late")

    saga = Saga(script, loop)
    await saga.start(sim)
    await trio.sleep(1)
    [run] = map(
        weakref.ref, saga.node._runtime.registry.get("order/k").tasks.by_task.values()
    )
    await saga.call("cancel")
    await trio.sleep(1)
    saga.ends.clear()
    await saga.call("show")
    assert run() is None
