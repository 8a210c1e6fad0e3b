"""A cancel or a deadline waits through the plain steps after a final step."""

from contextlib import suppress
from functools import partial

import pytest
import trio

from clusterkit.sagas.task_record import TaskRecord
from clusterkit.store.tasks.step_rows import parse_step
from tests.durable.tasks.sagas import events, on_both_loops, once
from tests.durable.undo.trips import Trip, refuse
from tests.promises import Promise

PAID = ["hold", "ship", "capture"]


def plain(job, run, name="capture"):
    return run.step(name, job.act, name)


def child(job, run, **options):
    return run.child(
        "child", job.node.entity(type(job), "c"), type(job).work, **options
    )


def wait(job, run):
    return run.until("review", lambda: False)


async def pay(job, run):
    await job.book(run, "hold")
    await job.ship(run)
    await plain(job, run)


async def cancel_at(trip, seconds):
    await trio.sleep(seconds)
    await trip.call("cancel")


async def ended(trip):
    return (await trip.end(within=900)).outcome, trip.seen


STOPS = {
    "sleep": lambda job, run: run.sleep("stop", 0),
    "until": wait,
    "step with undo": lambda job, run: job.book(run, "gift"),
    "child with undo": lambda job, run: job.start_child(run),
    "child that is not final": partial(child, final=False),
}


@Promise("cancel-waits-for-plain-steps")
@on_both_loops
@pytest.mark.parametrize("stop", STOPS)
@pytest.mark.parametrize("cause", ["cancelled", "failed"])
@once
async def test_a_cancel_or_deadline_takes_effect_at_the_next_stop(
    sim, loop, stop, cause
):
    async def script(job, run):
        async with run.timeout("limit", 2 if cause == "failed" else 600):
            await pay(job, run)
            await run.update("note", lambda: trip.seen.append("note"))
            await STOPS[stop](job, run)
            await plain(job, run, "mail")

    trip = Trip(sim, loop)
    trip.troubles = {"ship": [3], "capture": [OSError()]}
    await trip.begin(script, plain)
    if cause == "cancelled":
        await cancel_at(trip, 1)
    assert await ended(trip) == (cause, [*PAID, "note"])


@Promise("cancel-waits-for-plain-steps")
@on_both_loops
@pytest.mark.parametrize("trouble", ["outage", "crash", "bug"])
@once
async def test_the_cancel_waits_through_trouble_and_a_replay(sim, loop, trouble):
    async def script(job, run):
        async def lose():
            await run.sleep("moment", 1)
            refuse()

        with suppress(ExceptionGroup):  # a replay passes the cancelled wait
            await trip.together(partial(wait, job, run), lose)
        await job.book(run, "hold")
        await job.ship(run)
        if is_broken:
            raise KeyError
        await plain(job, run)
        await run.sleep("long", 3600)

    trip, is_broken = Trip(sim, loop), trouble == "bug"
    trip.troubles["capture"] = [OSError()] * 6 if trouble == "outage" else [20]
    await trip.begin(script)
    await cancel_at(trip, 5)
    await trio.sleep(5)
    assert not trip.ends
    if trouble != "outage":
        is_broken = False
        await trip.kill()
    assert await ended(trip) == ("cancelled", PAID)


@Promise("cancel-waits-for-plain-steps")
@pytest.mark.parametrize("trouble", ["outage", "bug"])
@once
async def test_only_an_operator_overrides_the_wait(sim, trouble, caplog):
    async def script(job, run):
        await job.book(run, "hold")
        await job.ship(run)
        await plain(job, run) if trouble == "outage" else {}["bug"]

    trip = Trip(sim)
    trip.troubles["capture"] = [OSError()] * 99
    await trip.begin(script)
    await trio.sleep(1)
    assert await trip.cancel_as_operator()
    await cancel_at(trip, 30)
    await trio.sleep(30)
    assert not trip.ends
    assert await trip.cancel_as_operator()
    assert await ended(trip) == ("cancelled", ["hold", "ship"])
    assert [one.fields["step"] for one in events(caplog, "undo_skipped")] == ["ship"]


@on_both_loops
@once
async def test_a_cancel_ends_a_loop_of_final_steps_at_its_sleep(sim, loop):
    async def script(job, run):
        for n in range(5):
            await job.ship(run, f"ship {n}")
            await plain(job, run, f"pay {n}")
            await run.sleep(f"stop {n}", 0)

    trip = Trip(sim, loop)
    trip.troubles["ship 1"] = [3]
    await trip.begin(script)
    await cancel_at(trip, 1)
    assert await ended(trip) == ("cancelled", ["ship 0", "pay 0", "ship 1", "pay 1"])


@on_both_loops
@pytest.mark.parametrize("place", ["after", "beside", "in a new timeout"])
@once
async def test_a_cancel_ends_a_wait_at_once(sim, loop, place):
    async def script(job, run):
        if place == "beside":
            await trip.together(partial(wait, job, run), partial(job.ship, run))
        await job.ship(run)
        if place == "after":
            await wait(job, run)
        async with run.timeout("limit", 600):
            await wait(job, run)

    await (trip := Trip(sim, loop)).begin(script)
    await cancel_at(trip, 10)
    assert (await trip.end(within=2)).outcome == "cancelled"


@on_both_loops
@once
async def test_branches_that_were_under_way_go_on(sim, loop, caplog):
    async def script(job, run):
        async def branch():
            await plain(job, run, "slow")
            await job.ship(run, "mail")

        finals = (partial(job.ship, run, name) for name in ("a", "b"))
        await trip.together(*finals, branch)

    trip = Trip(sim, loop)
    trip.troubles = {"slow": [3, 3], "b": [2, 1]}
    await trip.begin(script)
    await trio.sleep(1)
    await trip.kill()
    assert await ended(trip) == ("done", ["a", "b", "slow", "mail"])
    assert not events(caplog, "task_stuck")


async def in_timeout(job, run, seconds=3600):
    async with run.timeout("limit", seconds):
        await plain(job, run)


def unclear(trip, case, *, stops):
    """Return a saga of the table of unclear cases; with the remedy if it `stops`."""

    async def script(job, run):
        async def ship_and(follower):
            await job.ship(run)
            await then(follower)

        async def then(follower):
            if stops:
                await run.sleep("stop", 0)
            await follower()

        capture, ship = partial(plain, job, run), partial(job.ship, run)
        nap = partial(run.sleep, "nap", 1)
        in_branches = partial(trip.together, nap, capture)
        if case == "in its branch":
            await trip.together(nap, partial(ship_and, capture))
        elif case.startswith("after its branch"):
            await trip.together(nap, ship)
            later = partial(trip.together, capture)
            await then(later if case.endswith("in another") else capture)
        else:
            await ship_and(
                {
                    "final step": partial(job.ship, run, "capture"),
                    "final child": partial(child, job, run, final=True),
                    "child": partial(child, job, run),
                    "in branches": in_branches,
                }[case]
            )

    return script


CASES = [
    *("final step", "final child", "child"),
    *(
        "in branches",
        "in its branch",
        "after its branch",
        "after its branch, in another",
    ),
]


@Promise("unclear-step-after-final")
@on_both_loops
@pytest.mark.parametrize("case", CASES)
@once
async def test_an_unclear_saga_is_stuck_until_it_has_a_stop(sim, loop, case, caplog):
    trip = Trip(sim, loop)
    await trip.begin(unclear(trip, case, stops=False), plain)
    await trio.sleep(10)
    await trip.kill()
    await trio.sleep(10)
    assert (trip.seen, trip.ends) == (["ship"], {})
    assert "run.sleep(name, 0)" in events(caplog, "task_stuck")[0].getMessage()
    trip.script = unclear(trip, case, stops=True)
    await trip.kill()
    assert await ended(trip) == ("done", ["ship", "capture"])


@Promise("unclear-step-after-final")
@on_both_loops
@pytest.mark.parametrize("case", ["final step", "final child", "child"])
@once
async def test_a_cancel_waits_for_the_fix_of_an_unclear_saga(sim, loop, case):
    trip = Trip(sim, loop)
    trip.troubles["ship"] = [3]
    await trip.begin(unclear(trip, case, stops=False), plain)
    await cancel_at(trip, 1)
    await trio.sleep(30)
    assert not trip.ends
    trip.script = unclear(trip, case, stops=True)
    assert await ended(trip) == ("cancelled", ["ship"])


@Promise("unclear-step-after-final")
@on_both_loops
@once
async def test_a_cancel_does_not_wait_for_a_step_after_a_branch(sim, loop):
    async def script(job, run):
        await trip.together(partial(wait, job, run), partial(job.ship, run))
        await plain(job, run)

    trip = Trip(sim, loop)
    trip.troubles["ship"] = [3]
    await trip.begin(script)
    await cancel_at(trip, 1)
    assert await ended(trip) == ("cancelled", ["ship"])


@pytest.mark.parametrize("case", ["final step", "in branches"])
@pytest.mark.parametrize("kind", ["child", "older run"])
@once
async def test_a_child_or_an_older_run_is_not_refused(sim, case, kind, monkeypatch):
    trip = Trip(sim)
    script = unclear(trip, case, stops=False)
    if kind == "child":
        await trip.begin(partial(child, final=True), script)
    else:
        monkeypatch.setattr(TaskRecord, "is_older", lambda _: True)
        await trip.begin(script)
    assert await ended(trip) == ("done", ["ship", "capture"])


@on_both_loops
@once
async def test_a_new_deadline_expires_but_a_cancel_waits_until_then(sim, loop):
    async def script(job, run):
        await job.ship(run)
        await in_timeout(job, run, 60)

    trip = Trip(sim, loop)
    trip.troubles = {"ship": [3], "capture": [OSError()] * 50}
    await trip.begin(script)
    await cancel_at(trip, 1)
    await trio.sleep(50)
    assert not trip.ends
    await trio.sleep(20)
    assert trip.ends
    assert await ended(trip) == ("cancelled", ["ship"])


@Promise("cancel-waits-for-plain-steps")
@on_both_loops
@pytest.mark.parametrize("crashes", [False, True])
@once
async def test_a_cancel_waits_for_the_steps_in_and_after_a_new_timeout(
    sim, loop, crashes
):
    async def script(job, run):
        await job.ship(run)
        await in_timeout(job, run)
        await plain(job, run, "mail")
        await wait(job, run)

    trip = Trip(sim, loop)
    trip.troubles = {"ship": [3], "capture": [OSError()], "mail": [20, 20]}
    await trip.begin(script)
    await cancel_at(trip, 1)
    if crashes:
        await trio.sleep(12)
        await trip.kill()
    assert await ended(trip) == ("cancelled", ["ship", "capture", "mail"])


async def restart_with(trip, **notes):
    """Change the notes of `ship` to those that release 0.11.0 has left."""
    await trip.sim.crash("a")
    [(row, data)] = trip.rows("select id, data from ck_answer where id like '%ship'")
    changed = parse_step(data).noted(**notes).encode()
    assert changed != data
    trip.rows(f"update ck_answer set data = x'{changed.hex()}' where id = '{row}'")
    trip.node = await trip.sim.restart("a")


@Promise("cancel-waits-for-plain-steps")
@once
async def test_a_replay_protects_the_step_after_one_that_an_older_host_has_run(sim):
    trip = Trip(sim)
    trip.troubles["capture"] = [20, 20]
    await trip.begin(pay)
    await trio.sleep(1)
    await restart_with(trip, runs_on=None)
    await cancel_at(trip, 15)
    assert await ended(trip) == ("cancelled", PAID)


@Promise("cancel-stops-new-steps")
@pytest.mark.parametrize("has_begun_to_undo", [False, True])
@once
async def test_a_note_that_a_rollback_has_left_defers_no_cancel(sim, has_begun_to_undo):
    async def script(job, run):
        await pay(job, run)
        await job.book(run, "gift")
        await run.sleep("wait", 3600)

    trip = Trip(sim)
    trip.troubles["-gift"] = [OSError()] * 3
    await trip.begin(script)
    await trio.sleep(1)
    if has_begun_to_undo:
        await cancel_at(trip, 0)
        await trio.sleep(0.5)
        trip.script = None  # the undos need no replay
    await restart_with(trip, runs_on=True)
    await cancel_at(trip, 0)
    assert await ended(trip) == ("cancelled", [*PAID, "gift", "-gift"])
