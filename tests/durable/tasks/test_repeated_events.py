"""An event that hits many entities takes a few lines, and those count each."""

import logging

import pytest
import trio

from clusterkit.errors import RemoteFault
from clusterkit.runtime.throttled_log import CRASH_BURST, SILENCE
from clusterkit.structured_logging import LogThrottle
from tests.durable.tasks.sagas import Saga, events, once

MANY = 16


def counts(caplog, event):
    return [1 + line.fields.get("more", 0) for line in events(caplog, event)]


async def hang(order, run):
    await trio.sleep_forever()


async def begun(sim, script, n=MANY):
    saga = Saga(script)
    await saga.start(sim, begins=False)
    for key in range(n):
        await saga.call("begin", key=str(key))
    await trio.sleep(2)
    return saga


@pytest.mark.parametrize(("n", "lines"), [(1, [1]), (2, [1, 1]), (MANY, [1, MANY - 1])])
@once
async def test_a_kill(sim, caplog, n, lines):
    saga = await begun(sim, hang, n)
    await saga.kill()
    await trio.sleep(3 * SILENCE)
    assert counts(caplog, "task_restarted") == lines
    first = events(caplog, "task_restarted")[0]
    assert list(first.fields) == ["entity", "task", "attempt", "reason"]


@once
async def test_an_outage_that_lasts(sim, caplog):
    def charge() -> None:
        if sim.now < end:
            failures.append(sim.now)
            raise OSError

    failures, end = [], sim.now + 3 * SILENCE
    await begun(sim, lambda _, run: run.step("charge", charge))
    await trio.sleep(5 * SILENCE)
    assert sum(counts(caplog, "step_retried")) == len(failures) > 3 * MANY
    assert len(counts(caplog, "step_retried")) <= 6


@once
async def test_a_flood_of_failures_hides_no_other_bug(sim, caplog):
    async def script(order, run):
        if order.key == str(MANY - 1):
            raise ValueError("rare")
        raise ValueError(order.key)

    saga = await begun(sim, script)
    assert "rare" in events(caplog, "task_failed")[CRASH_BURST].exc_text
    await trio.sleep(SILENCE)
    assert sum(counts(caplog, "task_failed")) == MANY
    assert saga.node._runtime.registry.task_ends["Order", "work", "failed"] == MANY


@once
async def test_a_node_that_ends_tells_its_counts(sim, caplog):
    saga = await begun(sim, None, 0)
    for key in range(MANY):
        with pytest.raises(RemoteFault):
            await saga.call("crash", key=str(key))
    await sim.stop("a")
    assert counts(caplog, "actor_crashed") == [1] * CRASH_BURST + [MANY - CRASH_BURST]


@pytest.mark.parametrize("place", ["group", "cause", "step", "saga"])
@once
async def test_a_flood_hides_no_other_error_of_its_line(sim, caplog, place):
    async def script(order, run):
        async def fail() -> None:
            kind = KeyError if order.key == str(MANY - 2) else OSError
            raise kind

        try:
            if place == "group":
                await saga.together(fail, fail)
            await (run.step("fail", fail) if place == "step" else fail())
        except Exception as error:
            if place == "cause":
                raise RuntimeError from error
            raise

    await (saga := Saga(script, is_saga=place == "saga")).start(sim, begins=False)
    for key in range(MANY):
        await saga.call("begin", key=str(key))
    await trio.sleep(1)
    assert "KeyError" in caplog.text


def fail_entity(runtime, name):
    runtime.throttled_log.log_actor(logging.ERROR, "task_abandoned", {"actor": name})


@once
async def test_the_events_of_the_end_itself_are_counted(sim, caplog):
    async def fail_at_the_end():
        try:
            await trio.sleep_forever()
        finally:
            for key in range(MANY):
                await trio.lowlevel.cancel_shielded_checkpoint()
                fail_entity(runtime, f"order/{key}")

    runtime = (await sim.start("a"))._runtime
    runtime.spawn(fail_at_the_end)
    await sim.stop("a")
    assert sum(counts(caplog, "task_abandoned")) == MANY


@once
async def test_a_count_outlasts_its_place_in_a_full_throttle(sim, caplog):
    runtime = (await sim.start("a"))._runtime
    runtime.throttled_log._throttle = LogThrottle(runtime.now, silence=SILENCE, most=1)
    for kinds in ("a" * CRASH_BURST, "aa", "ba"):
        for kind in kinds:
            fail_entity(runtime, f"{kind}/k")
        await trio.sleep(0.6 * SILENCE)
    assert counts(caplog, "task_abandoned")[CRASH_BURST:] == [1, 2]
