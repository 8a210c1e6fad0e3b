"""When a wait for a result asks, and how long a host holds each request."""

from collections import Counter

import pytest
import trio

from clusterkit import Config
from clusterkit.errors import BadArguments, CallTimeout, MessageTooLarge, StoreDown
from clusterkit.inspection.operations import EarlierRelease
from clusterkit.inspection.search_operations import REPLY_BYTES, ROW_BYTES
from clusterkit.inspection.sender import ask
from clusterkit.inspection.tasks import results
from tests.durable.tasks.public_jobs import SEEDS, Job, job_on, run
from tests.durable.tasks.sagas import STORE, once
from tests.store.nodes import together


def replace_host(monkeypatch, *, failures=0, latency=0):
    """Let a host without results take all requests; return the time and `hold` of each."""

    async def answer(*_, hold, **__):
        asked.append((round(trio.current_time() - began, 2), round(hold, 2)))
        if len(asked) <= failures:
            raise StoreDown("no route")
        await trio.sleep(hold + latency)
        return {"result": None}

    asked, began = [], trio.current_time()
    monkeypatch.setattr(results, "_ask", answer)
    return asked


def request(node, operation="result", task="work", hold=0, room=10_000):
    arguments = {"task": task, "key": "", "hold": hold, "room": room}
    action = f"result:{task}"
    return ask(node._runtime, operation, "job/k", arguments, action=action, timeout=60)


@once
async def test_the_owner_holds_a_request_for_20_seconds_and_another_host_for_one(sim):
    for name in "ab":
        node = await sim.start(name, entities=[Job], store=STORE, seeds=SEEDS)
    await sim.converged()
    await trio.sleep(3)
    for name, host in sim.nodes.items():
        longest = 20 if name == node.owner("k", kind="job").id else 1
        for hold, seconds in (0.5, 0.5), (50, longest):
            began, answer = sim.now, await request(host, "result_elsewhere", hold=hold)
            assert answer == {"result": None, "is_secret": False, "is_mixed": False}
            assert sim.now - began == pytest.approx(seconds, abs=0.1)


@once
async def test_a_host_gives_only_the_results_of_public_tasks(sim):
    node = await sim.start("a", entities=[Job], store=STORE)
    for task in "private", "absent":
        with pytest.raises(EarlierRelease, match=f"has no public task '{task}'"):
            await request(node, task=task)
    with pytest.raises(BadArguments, match="must name the task"):
        await request(node, task=7)


@pytest.mark.parametrize(
    ("seconds", "failures", "requests"),
    [
        (0, 0, [(0, 0)]),
        (6, 0, [(0, 3), (3, 3)]),
        (50, 0, [(0, 20), (20, 20), (40, 10)]),
        (6, 2, [(0, 3), (1, 2.5), (2, 2), (4, 2)]),
    ],
)
@once
async def test_a_wait_asks_again_at_once_or_a_second_after_a_failure(
    sim, monkeypatch, seconds, failures, requests
):
    job = await job_on(sim)
    asked = replace_host(monkeypatch, failures=failures)
    with pytest.raises(CallTimeout, match=f"within {seconds} s: the task has") as late:
        await job.within(seconds).result(Job.work)
    assert (asked, late.value.outcome) == (requests, "pending")
    assert (late.value.to, late.value.event) == ("job/k", "work")


@once
async def test_the_shortest_wait_gives_a_host_one_second(sim):
    job = await job_on(sim)
    sim.store(STORE).down(silent=True)
    began = sim.now
    with pytest.raises(CallTimeout, match="within 0 s: no host has answered"):
        await job.within(0).result(Job.work)
    assert sim.now - began == pytest.approx(1)
    sim.store(STORE).up()


@pytest.mark.parametrize(
    ("calls", "held", "polls"), [(3, 1, 1), (39, 9, 1), (40, 10, 2)]
)
@once
async def test_waits_hold_a_quarter_of_the_calls_and_poll_with_a_twentieth(
    sim, monkeypatch, calls, held, polls
):
    job = await job_on(sim, config=Config(inbound_calls=calls))
    asked = replace_host(monkeypatch, latency=100)
    await together(*(job.within(2).result(Job.work) for _ in range(20)))
    assert Counter(each for each in asked if each[0] < 2) == {
        (0, 1): held,
        (0.25, 0): polls,
    }


@once
async def test_the_pauses_between_polls_grow_to_20_seconds(sim, monkeypatch):
    job = await job_on(sim, config=Config(inbound_calls=4))
    async with trio.open_nursery() as nursery:
        replace_host(monkeypatch, latency=100)
        nursery.start_soon(job.result, Job.work)
        await trio.sleep(1)
        asked = replace_host(monkeypatch)
        nursery.start_soon(job.result, Job.work)
        await trio.sleep(45)
        nursery.cancel_scope.cancel()
    assert asked == [(0.25, 0), (1.25, 0), (5.25, 0), (21.25, 0), (41.25, 0)]


@once
async def test_a_result_may_fill_the_room_of_its_answer(sim):
    await run(await job_on(sim), Job.work, "x" * 1000)
    answer = await request(node := sim.nodes["a"])
    size = len(answer["result"][-1])
    room = size + REPLY_BYTES + ROW_BYTES
    assert await request(node, room=room) == answer
    with pytest.raises(MessageTooLarge, match=f"work of job/k has {size:,} bytes"):
        await request(node, room=room - 1)
