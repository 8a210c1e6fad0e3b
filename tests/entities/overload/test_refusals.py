"""Which calls an overloaded actor refuses, and what their callers see."""

from __future__ import annotations

import itertools
import logging
import random

import pytest
import trio

from clusterkit import GenServer, call, stream
from clusterkit.aio.web.statuses import status_of
from clusterkit.errors import CallTimeout, RemoteFault
from clusterkit.runtime.process.overload.patience import Patience
from clusterkit.testing import simulated
from tests.promises import Promise

from .loads import Scene, answers_a_second, outcomes

once = simulated(seeds=[1])


async def both(first, second):
    """Await two coroutines at once; return their results."""
    results = {}

    async def run(key, coroutine):
        results[key] = await coroutine

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run, 0, first)
        nursery.start_soon(run, 1, second)
    return results[0], results[1]


async def errors_under_load(scene, ref, make_call, count=12):
    """Return the errors of further calls to an actor that is overloaded."""
    errors = []

    async def one(number):
        try:
            await make_call(number)
        except (CallTimeout, RemoteFault) as error:
            errors.append((number, error))

    async def probe():
        await trio.sleep(3)
        async with trio.open_nursery() as nursery:
            for number in range(1000, 1000 + count):
                nursery.start_soon(one, number)
                await trio.sleep(0.13)

    await both(scene.offer(ref.within(1), 30, 6, 0.1), probe())
    assert errors
    return errors


@Promise("not-run-is-retryable")
@pytest.mark.parametrize("front", ["local", "member"])
@once
async def test_a_refusal_is_a_timeout_that_has_not_run(sim, front, caplog):
    scene = Scene()
    async with scene.running(sim, front) as ref:
        errors = await errors_under_load(
            scene, ref, lambda n: ref.within(1).call(scene.cls.work, n, 0.1)
        )
    for number, error in errors:
        assert type(error) is CallTimeout
        assert number not in scene.ran
        assert error.outcome == "not run"
        assert status_of(error) == 503
    lines = [r for r in caplog.records if "reason=overload" in r.getMessage()]
    assert [line.levelno for line in lines] == [logging.WARNING]
    assert "spread the calls" in lines[0].getMessage()


@Promise("not-run-is-retryable")
@once
async def test_a_handler_does_not_pass_the_refusal_of_its_own_call_on(sim):
    scene = Scene()

    class Relay(GenServer):
        intensity = (100, 1)

        @call(concurrent=True)
        async def relay(self, number):
            await ref.within(1).call(scene.cls.work, number, 0.1)

    async with scene.running(sim) as ref:

        async def relayed(number):
            relay = await scene.host.start(f"relay{number}", Relay)
            await relay.call(Relay.relay, number)

        errors = await errors_under_load(scene, ref, relayed)
    assert {(type(e), status_of(e)) for _, e in errors} == {(RemoteFault, 500)}


@Promise("not-run-is-retryable")
@once
async def test_a_refused_idempotency_key_stays_free(sim):
    scene = Scene("durable")
    async with scene.running(sim) as ref:

        def keyed(number):
            return ref.within(1).idempotent(number).call(scene.cls.work, number, 0.1)

        errors = await errors_under_load(scene, ref, keyed)
        for number, error in errors:
            assert error.outcome == "not run"
            assert number not in scene.ran
            await keyed(number)
            assert scene.ran.count(number) == 1


@Promise("not-run-is-retryable")
@once
async def test_a_refusal_after_a_try_in_doubt_is_unknown(sim):
    scene = Scene("durable")
    async with scene.running(sim) as ref:

        async def restart():
            await trio.sleep(3)
            await sim.crash("host")
            crashed.append(trio.current_time())
            await sim.restart("host")

        crashed = []
        calls, _ = await both(scene.offer(ref.within(6), 40, 8, 0.1), restart())
    sent_before = [c for c in calls if c.began < crashed[0] - 0.01]
    early = [
        c for c in sent_before if c.outcome != "answered" and c.ended < c.began + 6
    ]
    assert "not run" in outcomes(calls)
    assert outcomes(early) == {"unknown"}


@Promise("answers-at-capacity")
@Promise("not-run-is-retryable")
@pytest.mark.parametrize("target", ["server", "pool"])
@pytest.mark.parametrize("front", ["local", "member"])
@pytest.mark.parametrize("mailbox", [5, 20])
@once
async def test_a_mailbox_that_fills_keeps_its_goodput(sim, target, front, mailbox):
    scene = Scene(target, mailbox)
    async with scene.running(sim, front) as ref:
        calls = await scene.offer(ref.within(1), 40, 10, 0.1)
    assert answers_a_second(calls, 4) > 8
    scene.check()


@Promise("answers-at-capacity")
@once
async def test_a_cheap_handler_is_not_judged_by_a_costly_one(sim):
    scene = Scene()
    async with scene.running(sim) as ref:
        costly, cheap = await both(
            scene.offer(ref, 4, 40, 0.5),
            scene.offer(ref, 10, 40, 0.001, seed=1, event="other"),
        )
    assert answers_a_second(costly, 20) > 1.8
    assert answers_a_second(cheap, 20) > 0.9 * len(cheap) / 40
    scene.check()


@Promise("answers-at-capacity")
@pytest.mark.parametrize("target", ["server", "pool", "durable"])
@once
async def test_a_long_timeout_is_answered_beside_short_ones(sim, target):
    scene = Scene(target)
    async with scene.running(sim) as ref:
        short, long = await both(
            scene.offer(ref.within(1), 20, 15, 0.1),
            scene.offer(ref.within(10), 3, 15, 0.1, seed=1),
        )
    assert outcomes(long) == {"answered"}
    assert answers_a_second(short, 5) + answers_a_second(long, 5) > 8.5
    scene.check()


@once
async def test_streams_and_calls_without_a_timeout_are_never_refused(sim):
    scene = Scene()

    class Streaming(scene.cls):
        @stream
        async def numbers(self):
            yield 1

    async def further():
        await trio.sleep(3)
        assert (await scene.call(ref.within(float("inf")), 0.1)).outcome == "answered"
        async with ref.stream(Streaming.numbers) as numbers:
            assert [n async for n in numbers] == [1]

    scene.cls = Streaming
    async with scene.running(sim) as ref:
        calls, _ = await both(scene.offer(ref.within(1), 30, 6, 0.1), further())
    assert "not run" in outcomes(calls)


# A caller's own timeout


@Promise("answers-at-capacity")
@pytest.mark.parametrize(
    ("target", "front"),
    [("server", "member"), ("pool", "local"), ("durable", "member")],
)
@pytest.mark.parametrize("differs_by", ["timeout", "handler", "nothing"])
@once
async def test_patient_callers_are_answered_beside_those_that_give_up(
    sim, target, front, differs_by
):
    scene = Scene(target)
    async with scene.running(sim, front) as ref:
        other = ref.within(20) if differs_by == "timeout" else ref
        event = "other" if differs_by == "handler" else "work"
        hasty, patient = await both(
            scene.offer(ref, 20, 20, 0.1, patience=2),
            scene.offer(other, 2, 20, 0.1, seed=1, event=event),
        )
    assert outcomes(patient) == {"answered"}
    assert outcomes(hasty) == {"answered", "given up"}
    if differs_by != "nothing":
        assert answers_a_second(hasty, 10) > 6


@once
async def test_a_patient_caller_that_comes_later_ends_the_refusals(sim):
    async def later():
        await trio.sleep(10)
        return await scene.offer(ref, 3, 20, 0.1, seed=1)

    scene = Scene()
    async with scene.running(sim) as ref:
        _, patient = await both(scene.offer(ref, 20, 30, 0.1, patience=2), later())
    refused = [c for c in patient if c.outcome != "answered"]
    assert outcomes(refused) == {"not run"}
    assert refused[-1].began - refused[0].began < 2
    scene.check()


@pytest.mark.parametrize("front", ["local", "member"])
@once
async def test_calls_that_are_cancelled_together_teach_nothing(sim, front):
    scene = Scene()
    async with scene.running(sim, front) as ref:
        for _ in range(3):
            with trio.move_on_after(1):
                await scene.burst(ref, 40, 0.1)
        assert set(await scene.burst(ref, 47, 0.1)) == {"answered"}


@simulated(seeds=[1, 2, 3])
async def test_callers_that_leave_at_random_cost_the_others_nothing(sim):
    scene, rng, stayed = Scene(), random.Random(sim.seed), []
    async with scene.running(sim) as ref, trio.open_nursery() as nursery:

        async def one():
            if rng.random() < 0.7:
                await scene.call(ref, 0.1, patience=rng.uniform(0, 3))
            else:
                await scene.call(ref, 0.1, into=stayed)

        for _ in range(600):
            nursery.start_soon(one)
            await trio.sleep(rng.expovariate(20))
    assert outcomes(stayed) == {"answered"}


@once
async def test_a_host_learns_a_timeout_from_the_calls_to_many_keys(sim):
    scene, keys = Scene("durable"), itertools.count()

    class AnyKey:
        def call(self, *message):
            return sim.nodes["web"].entity(scene.cls, next(keys)).call(*message)

    async with scene.running(sim):
        sim.store("db").capacity(40)  # 20 calls a second
        calls = await scene.offer(AnyKey(), 50, 30, 0, patience=5)
    assert outcomes(calls) == {"answered", "given up"}
    assert answers_a_second(calls, 18) > 16


def given_up_after(waits):
    """Return a `Patience` that has seen ten such calls a second, and the time."""
    patience = Patience()
    for number, wait in enumerate(waits):
        patience.note_given_up(wait, now := number / 10)
    return patience, now


def test_a_cancellation_that_is_read_a_turn_late_shows_no_patient_caller():
    patience, now = given_up_after([0.96, 1.0, 1.04] * 10)
    patience.note_awaited(1.08, now)
    assert patience.seconds(now) == 1.04
    patience.note_awaited(1.25, now)
    assert patience.seconds(now) == float("inf")


def test_a_learned_timeout_lapses_when_its_callers_have_gone():
    patience, now = given_up_after([2.0] * 30)
    assert [patience.seconds(now + n) for n in (1.9, 2.1)] == [2.0, float("inf")]
