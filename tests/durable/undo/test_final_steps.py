"""A step with `final=True` gets its outcome, and then keeps the steps before it."""

import asyncio  # noqa: TID251
from functools import partial

import pytest
import trio

from clusterkit import Rejected
from clusterkit.testing import simulated
from tests.durable.tasks.sagas import on_both_loops, once
from tests.durable.undo.trips import Trip, refuse
from tests.promises import Promise

on_each_delay = pytest.mark.parametrize(
    ("troubles", "crashes"),
    [
        pytest.param([200], False, id="slow"),
        pytest.param([OSError()] * 7, False, id="parked"),
        pytest.param([200, 20], True, id="crash"),
    ],
)


async def order(job, run):
    await job.book(run, "charge")
    await job.ship(run)
    await job.book(run, "gift")
    await run.sleep("wait", 3600)


async def ended(trip):
    run = await trip.end(within=900)
    return run.outcome, run.final_outcome, trip.seen


@Promise("cancel-waits-for-final-step")
@Promise("final-step-keeps-earlier-steps")
@on_both_loops
@on_each_delay
@once
async def test_a_cancel_waits_for_the_outcome(sim, loop, troubles, crashes):
    trip = Trip(sim, loop)
    trip.troubles["ship"] = [*troubles]
    await trip.begin(order)
    await trio.sleep(2)
    await trip.call("cancel")
    if crashes:
        await trip.kill()
    assert await ended(trip) == ("cancelled", "done", ["charge", "ship"])


@Promise("cancel-waits-for-final-step")
@Promise("final-step-keeps-earlier-steps")
@on_both_loops
@on_each_delay
@pytest.mark.parametrize("goes_on", [False, True])
@once
async def test_a_time_limit_waits_for_the_outcome(
    sim, loop, troubles, crashes, goes_on
):
    async def script(job, run):
        async with run.timeout("soon", 5):
            await job.book(run, "charge")
            parcel = await job.ship(run)
            if goes_on:
                await job.book(run, "gift")
        return parcel

    trip = Trip(sim, loop)
    trip.troubles["ship"] = [*troubles]
    await trip.begin(script)
    await trio.sleep(10)
    if crashes:
        await trip.kill()
    outcome = "failed" if goes_on else "done"
    assert await ended(trip) == (outcome, "done", ["charge", "ship"])
    assert trip.ends["p"].result == (None if goes_on else "SHIP")


@Promise("cancel-waits-for-final-step")
@on_both_loops
@once
async def test_two_cancellations_wait_for_the_same_try(sim, loop):
    async def script(job, run):
        await job.book(run, "charge")
        if loop == "trio":
            with trio.CancelScope() as outer, trio.CancelScope() as inner:
                cancels.extend([inner.cancel, outer.cancel])
                await job.ship(run)
        else:
            branch = asyncio.ensure_future(job.ship(run))
            cancel = partial(branch.get_loop().call_soon_threadsafe, branch.cancel)
            cancels.extend([cancel, cancel])
            await asyncio.wait([branch])

    trip, cancels = Trip(sim, loop), []
    trip.troubles["ship"] = [6, Rejected("a second try")]
    await trip.begin(script)
    for n in range(2):
        await trio.sleep(2)
        cancels[n]()
    _, final, seen = await ended(trip)
    assert (final, seen) == ("done", ["charge", "ship"])


@Promise("cancel-waits-for-final-step")
@on_both_loops
@pytest.mark.parametrize("kind", ["final", "with undo", "plain"])
@simulated(seeds=range(4))
async def test_a_step_in_time_beats_a_time_limit_in_the_same_commit(sim, loop, kind):
    async def script(job, run):
        options = {"final": {"final": True}, "with undo": {"undo": job.revert}}
        async with run.timeout("soon", 5):
            return await run.step("ship", job.act, "ship", **options.get(kind, {}))

    trip = Trip(sim, loop)
    trip.troubles["ship"] = [4.9]
    await trip.begin(script)
    await trio.sleep(4.5)
    sim.store("db").latency(0.7)
    await trip.call("count")  # the turns behind its commit share the next one
    run = await trip.end()
    assert (run.outcome, run.result, trip.seen) == ("done", "SHIP", ["ship"])


@Promise("final-step-keeps-earlier-steps")
@pytest.mark.parametrize("way", ["trio", "asyncio", "gather"])
@on_each_delay
@once
async def test_a_failure_beside_it_waits_for_the_outcome(sim, way, troubles, crashes):
    async def script(job, run):
        async def fail():
            await run.sleep("moment", 1)
            await job.book(run, "beside")
            refuse()

        await job.book(run, "charge")
        if way == "gather":
            await asyncio.gather(job.ship(run), fail())
        await trip.together(partial(job.ship, run), fail)

    trip = Trip(sim, "trio" if way == "trio" else "asyncio")
    trip.troubles["ship"] = [*troubles]
    await trip.begin(script)
    await trio.sleep(10)
    if crashes:
        await trip.kill()
    assert await ended(trip) == (
        "failed",
        "done",
        ["charge", "beside", "ship", "-beside"],
    )


@Promise("final-step-keeps-earlier-steps")
@Promise("failed-saga-is-undone")
@once
async def test_later_steps_are_undone(sim):
    await (trip := Trip(sim)).begin(order)
    await trio.sleep(30)
    await trip.call("cancel")
    assert await ended(trip) == (
        "cancelled",
        "done",
        ["charge", "ship", "gift", "-gift"],
    )


@Promise("final-step-keeps-earlier-steps")
@pytest.mark.parametrize(
    ("troubles", "seen"),
    [
        pytest.param([], ["mail", "gift", "-gift"], id="done"),
        pytest.param([OSError(), Rejected("no")], [], id="unknown"),
        pytest.param([Rejected("no")], ["-wrap"], id="refused"),
    ],
)
@once
async def test_the_last_one_that_may_have_acted_counts(sim, troubles, seen):
    async def script(job, run):
        await job.book(run, "charge")
        await job.ship(run)
        await job.book(run, "wrap")
        await job.ship(run, "mail")
        await job.book(run, "gift")
        refuse()

    trip = Trip(sim)
    trip.troubles["mail"] = [*troubles]
    await trip.begin(script)
    await trip.end()
    assert trip.seen == ["charge", "ship", "wrap", *seen]


@Promise("cancel-stops-new-steps")
@once
async def test_a_cancel_before_it_prevents_it(sim):
    trip = Trip(sim)
    trip.troubles["charge"] = [5]
    await trip.begin(order)
    await trio.sleep(1)
    await trip.call("cancel")
    assert await ended(trip) == ("cancelled", None, ["charge", "-charge"])


@Promise("final-step-keeps-earlier-steps")
@pytest.mark.parametrize(
    ("troubles", "final"),
    [([Rejected("no")], None), ([OSError(), Rejected("no")], "unknown")],
)
@once
async def test_only_a_refusal_at_the_first_try_keeps_nothing(sim, troubles, final):
    trip = Trip(sim)
    trip.troubles["ship"] = [*troubles]
    await trip.begin(order)
    seen = ["charge"] if final else ["charge", "-charge"]
    assert await ended(trip) == ("failed", final, seen)


@on_both_loops
@pytest.mark.parametrize("is_cancelled", [False, True])
@once
async def test_a_refusal_that_wraps_an_error_lets_earlier_steps_be_undone(
    sim, loop, is_cancelled
):
    async def script(job, run):
        await job.book(run, "charge")
        await run.step("ship", ship, final=True)

    async def ship() -> None:
        await trip.sleep(1)
        trip.seen.append("refused")
        raise Rejected(OSError("no such street"))

    await (trip := Trip(sim, loop)).begin(script)
    await trio.sleep(0.5)
    if is_cancelled:
        await trip.call("cancel")
    outcome = "cancelled" if is_cancelled else "failed"
    assert await ended(trip) == (outcome, None, ["charge", "refused", "-charge"])


@Promise("cancel-waits-for-final-step")
@on_both_loops
@once
async def test_no_second_one_begins_while_a_cancel_waits(sim, loop):
    async def script(job, run):
        async def second():
            await run.sleep("moment", 5)
            await job.ship(run, "second")

        await trip.together(partial(job.ship, run), second)

    trip = Trip(sim, loop)
    trip.troubles["ship"] = [20]
    await trip.begin(script)
    await trio.sleep(1)
    await trip.call("cancel")
    assert await ended(trip) == ("cancelled", "done", ["ship"])


@Promise("failed-saga-is-undone")
@Promise("final-step-keeps-earlier-steps")
@pytest.mark.parametrize(
    ("slow", "seen"),
    [("charge", ["charge", "-charge"]), ("ship", ["charge", "ship", "-child"])],
)
@once
async def test_a_parent_undoes_a_child_that_cannot_undo_itself(sim, slow, seen):
    trip = Trip(sim)
    trip.troubles[slow] = [20]
    await trip.begin(lambda job, run: job.start_child(run), order)
    await trio.sleep(5)
    await trip.call("cancel")
    assert await ended(trip) == ("cancelled", None, seen)


@Promise("final-step-keeps-earlier-steps")
@once
async def test_an_operator_gives_up_one_that_keeps_failing(sim, caplog):
    trip = Trip(sim)
    trip.troubles["ship"] = [OSError()] * 99
    await trip.begin(order)
    for _ in range(2):
        await trio.sleep(30)
        assert not trip.ends
        assert await trip.cancel_as_operator()
    assert await ended(trip) == ("cancelled", "unknown", ["charge"])
    assert "undo_skipped" in caplog.text
    assert "final_step_unknown" in caplog.text


@Promise("cancel-waits-for-final-step")
@on_both_loops
@once
async def test_a_host_stops_while_a_group_waits_for_one(sim, loop):
    async def script(job, run):
        async def fail():
            await run.sleep("moment", 1)
            refuse()

        await trip.together(partial(job.ship, run), fail)

    trip = Trip(sim, loop)
    trip.troubles["ship"] = [86_400]
    await trip.begin(script)
    await trio.sleep(5)
    with trio.fail_after(15):
        await sim.stop("a")
    await sim.restart("a")
    assert await ended(trip) == ("failed", "done", ["ship"])


@Promise("bug-makes-saga-stuck")
@Promise("final-step-keeps-earlier-steps")
@on_both_loops
@pytest.mark.parametrize("new_name", [None, "send"])
@pytest.mark.parametrize("goes_back", [False, True])
@once
async def test_a_saga_is_stuck_if_a_deploy_takes_its_begun_final_step(
    sim, loop, new_name, goes_back, caplog
):
    async def script(job, run):
        await job.book(run, "charge")
        if name:
            await job.ship(run, name)
        await run.until("paid", lambda: job.state)

    name, trip = "ship", Trip(sim, loop)
    trip.troubles["ship"] = [200]
    await trip.begin(script)
    await trio.sleep(2)
    await trip.call("cancel")
    name = new_name
    await trip.kill()
    await trio.sleep(20)
    assert "is final and has begun" in caplog.text
    if goes_back:
        name = "ship"
        await trip.kill()
        assert await ended(trip) == ("cancelled", "done", ["charge", "ship"])
    else:
        await trip.cancel_as_operator()
        assert await ended(trip) == ("cancelled", "unknown", ["charge"])


@on_both_loops
@once
async def test_a_deploy_may_add_a_step_before_a_begun_final_step(sim, loop):
    async def script(job, run):
        if is_deployed:
            await job.book(run, "check")
        await job.ship(run)
        await run.sleep("wait", 1)

    is_deployed, trip = False, Trip(sim, loop)
    trip.troubles["ship"] = [200]
    await trip.begin(script)
    await trio.sleep(2)
    is_deployed = True
    await trip.kill()
    assert await ended(trip) == ("done", "done", ["check", "ship"])


@Promise("final-step-keeps-earlier-steps")
@on_both_loops
@once
async def test_a_step_stays_although_a_bad_deploy_cancels_it_in_a_replay(sim, loop):
    async def script(job, run):
        async def charge():
            await job.book(run, "charge")
            if is_broken:
                raise KeyError("a bug")

        try:
            await trip.together(charge, partial(job.book, run, "seat"))
            await job.ship(run)
            await run.sleep("wait", 3600)
        finally:
            await run.step("log", job.act, "log")

    is_broken, trip = False, Trip(sim, loop)
    trip.troubles["seat"] = [1]
    await trip.begin(script)
    await trio.sleep(3)
    is_broken = True
    await trip.kill()
    await trio.sleep(20)
    await trip.call("cancel")
    assert await ended(trip) == ("cancelled", "done", ["charge", "seat", "ship", "log"])
