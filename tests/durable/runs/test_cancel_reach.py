"""With `compensates=True`, a cancel stops no refund, and no deploy or loop disarms it."""

from contextlib import suppress

import pytest
import trio

from clusterkit import Limit, Rejected, StepFailed
from tests.durable.tasks.sagas import DAY, Saga, on_both_loops, once
from tests.promises import Promise


@Promise("api-keeps-meaning")
@on_both_loops
@pytest.mark.parametrize("cause", ["expired until", "own rejection"])
@pytest.mark.parametrize("is_killed", [False, True])
@once
async def test_a_cancel_stops_no_refund_that_the_saga_has_decided(
    sim, loop, cause, is_killed
):
    limit = Limit("bank", rate=(1, 10))

    async def script(order, run):
        async def refund():
            await run.step("refund", saga.effect, "refund", limit=limit)

        await run.step("debit", saga.effect, "debit", limit=limit)
        if cause == "expired until":
            await run.until("confirmed", lambda: None, timeout=1)
            return await refund()
        try:
            raise Rejected  # noqa: TRY301
        except Rejected:
            await refund()

    await (saga := Saga(script, loop, is_saga=True, compensates=True)).start(sim)
    await trio.sleep(3)
    await saga.call("cancel")
    if is_killed:
        await saga.kill()
    await saga.end(60)
    assert saga.calls == ["debit", "refund"]


@Promise("api-keeps-meaning")
@on_both_loops
@pytest.mark.parametrize("when", ["deploy", "crash", "crash in the try"])
@once
async def test_a_cancel_after_a_restart_stops_only_a_step_that_has_not_begun(
    sim, loop, when
):
    limit, has_begun = Limit("bank", rate=(1, 100)), when == "crash in the try"

    async def pay() -> None:
        saga.calls.append("pay")
        await saga.sleep(0.5)

    async def script(order, run):
        await run.step("reserve", saga.effect, "reserve", limit=limit)
        try:
            await run.step("pay", pay, limit=limit)
        except StepFailed:
            await run.step("release", saga.effect, "release")
            raise

    await (saga := Saga(script, loop, is_saga=True, compensates=True)).start(sim)
    await trio.sleep(3)
    while has_begun and "pay" not in saga.calls:
        await trio.sleep(0.2)
    if when == "deploy":
        await sim.stop("a")
        saga.node = await sim.restart("a")
    else:
        await saga.kill()
    await trio.sleep(20)
    await saga.call("cancel")
    await saga.end(200)
    assert saga.calls == ["reserve", *(["pay", "pay"] if has_begun else ["release"])]


@Promise("api-keeps-meaning")
@on_both_loops
@pytest.mark.parametrize("zero", [0, 0.0])
@once
async def test_a_loop_that_skips_errors_stops_at_its_sleep(sim, loop, zero):
    limit = Limit("smtp", rate=(1, DAY))

    async def script(order, run):
        for n in range(5):
            await run.sleep(f"may stop {n}", zero)
            with suppress(StepFailed):
                await run.step(f"mail {n}", saga.effect, f"mail {n}", limit=limit)

    await (saga := Saga(script, loop, is_saga=True, compensates=True)).start(sim)
    await trio.sleep(3)
    await saga.call("cancel")
    assert (await saga.end()).outcome == "cancelled"
    assert saga.calls == ["mail 0"]
