"""A wrong clock of the store, or a frozen host, neither stops a task nor shortens a wait."""

from datetime import UTC, datetime

import pytest
import trio

from clusterkit import DurableEntity, Rejected, RetryAfter, call
from clusterkit.store.clock_guard import PROBATION
from tests.durable.tasks.sagas import DAY, Saga, once
from tests.promises import Promise

pytestmark = pytest.mark.usefixtures("own_names")

WAIT = 60


def sleep(order, run):
    return run.sleep("wait", WAIT)


def timeout(order, run):
    return run.until("wait", lambda: order.state.items, timeout=WAIT)


async def ends_in_time(saga, began, *, late):
    await saga.end(within=began + WAIT + late - saga.sim.now)
    assert saga.sim.now >= began + WAIT


@Promise("deadline-never-early")
@pytest.mark.parametrize("wait", [sleep, timeout])
@pytest.mark.parametrize("ahead", [30 * DAY, -30 * DAY, 55, -55])
@pytest.mark.parametrize("when", ["during", "before", "restart"])
@once
async def test_a_wait_keeps_its_length(sim, wait, ahead, when):
    saga = Saga(wait, "asyncio")
    await saga.start(sim, begins=False)
    began = sim.now
    if when == "before":
        await saga.call("begin")
        await saga.parked()
    saga.store.set_clock(ahead)
    if when == "restart":
        await saga.kill()
    await (saga.call("note", "wakes") if when == "before" else saga.call("begin"))
    await trio.sleep(10)
    saga.store.set_clock(0)
    await ends_in_time(saga, began, late=5)


@Promise("deadline-never-early")
@pytest.mark.parametrize("wait", [sleep, timeout])
@once
async def test_a_wait_counts_again_after_a_clock_that_was_ahead_for_long(sim, wait):
    saga = Saga(wait)
    await saga.start(sim, begins=False)
    saga.store.set_clock(DAY / 4)
    await saga.call("begin")
    await trio.sleep(PROBATION + 5)
    await saga.parked()
    saga.store.set_clock(0)
    await ends_in_time(saga, sim.now, late=WAIT + 40)


@Promise("deadline-never-early")
@pytest.mark.parametrize(("ahead", "seconds"), [(DAY, 10), (120, PROBATION + 5)])
@once
async def test_a_clock_that_was_ahead_moves_no_datetime(sim, ahead, seconds):
    saga = Saga(lambda _, run: run.sleep("wait", end))
    await saga.start(sim, begins=False)
    began, end = sim.now + 120, datetime.fromtimestamp(sim.wall() + 120 + WAIT, UTC)
    saga.store.set_clock(ahead)
    await saga.call("begin")
    await trio.sleep(seconds)
    saga.store.set_clock(0)
    await ends_in_time(saga, began, late=5)


@Promise("deadline-never-early")
@pytest.mark.parametrize("ahead", [DAY, -DAY])
@once
async def test_the_clock_of_the_host_decides_nothing(sim, ahead):
    saga = Saga(sleep)
    await saga.start(sim, begins=False)
    sim.set_clock("a", ahead)
    await saga.kill()
    began = sim.now
    await saga.call("begin")
    await ends_in_time(saga, began, late=5)


@once
async def test_a_condition_ends_its_wait_while_the_clock_is_wrong(sim):
    saga = Saga(timeout)
    await saga.start(sim, begins=False)
    saga.store.set_clock(DAY)
    await saga.call("begin")
    await trio.sleep(2)
    await saga.call("add", 1)
    assert (await saga.end(within=1)).result == [1]


@Promise("step-is-retried")
@pytest.mark.parametrize("ahead", [30 * DAY, 900, -900])
@pytest.mark.parametrize("seconds", [10, 60])
@once
async def test_a_step_that_failed_at_a_wrong_time_is_tried_again(sim, ahead, seconds):
    def charge() -> None:
        saga.calls.append(sim.now)
        if sim.now < ends:
            raise OSError

    saga = Saga(lambda _, run: run.step("charge", charge))
    await saga.start(sim, begins=False)
    saga.store.set_clock(ahead)
    ends = sim.now + seconds
    await saga.call("begin")
    await trio.sleep(seconds)
    saga.store.set_clock(0)
    await saga.end(within=2 * seconds)
    assert len(saga.calls) < 10


@Promise("reminder-takes-effect")
@pytest.mark.parametrize("ahead", [30 * DAY, -30 * DAY])
@once
async def test_no_reminder_of_a_durable_entity_comes_early(sim, ahead):
    due, late = {}, []

    class Trial(DurableEntity[int], kind="trial"):
        @call
        async def begin(self, name):
            due[name] = sim.now + WAIT
            await self.remind(name, after=WAIT)

        async def handle_reminder(self, reminder):
            late.append(sim.now - due[reminder.name])

    trial = await sim.entity(Trial, "k", store="db")
    await trial.call(Trial.begin, "before")
    sim.store("db").set_clock(ahead)
    await trio.sleep(5)
    await trial.call(Trial.begin, "during")
    await trio.sleep(5)
    sim.store("db").set_clock(0)
    await trio.sleep(WAIT + 10)
    assert len(late) == 2
    assert min(late) >= 0


@once
async def test_a_sleep_of_no_time_and_a_rejection_need_no_right_clock(sim):
    def refuse():
        raise Rejected

    async def script(_, run):
        await run.sleep("no time", 0)
        await run.until("refused", refuse, timeout=WAIT)

    saga = Saga(script)
    await saga.start(sim, begins=False)
    saga.store.set_clock(DAY)
    await saga.call("begin")
    assert type((await saga.end(within=1)).error) is Rejected


@Promise("deadline-never-early")
@once
async def test_a_wrong_clock_stores_no_deadline_and_parks_no_task(sim):
    async def script(order, run):
        if run.key:
            await run.until("endless", bool)
        await timeout(order, run)

    saga = Saga(script)
    await saga.start(sim, begins=False)
    saga.store.set_clock(DAY)
    await saga.call("begin")
    await saga.call("begin", "endless", key="other")
    await trio.sleep(8)
    assert [*saga.steps()] == ["endless"]
    assert [state for _, state in saga.records()] == ["running"] * 2


@pytest.mark.parametrize(
    ("back", "is_held", "tries"), [(4, False, 1), (9, False, 2), (9, True, 1)]
)
@once
async def test_a_clock_that_goes_far_back_ends_a_pause_but_no_hold(
    sim, back, is_held, tries
):
    async def charge() -> None:
        saga.calls.append("charge")
        await trio.sleep(3)
        if is_held:
            return "unstorable"
        raise RetryAfter(WAIT)

    saga = Saga(lambda _, run: run.step("charge", charge), is_saga=True)
    await saga.start(sim)
    await trio.sleep(3.5)
    saga.store.set_clock(-back)
    await saga.kill()
    await saga.call("show")
    await trio.sleep(2)
    assert len(saga.calls) == tries


@Promise("deadline-never-early")
@once
async def test_a_wait_in_memory_follows_a_new_time_within_a_minute(sim):
    saga = Saga(lambda _, run: run.sleep("wait", DAY))
    saga.cls.idle = 3 * DAY
    await saga.start(sim)
    began = sim.now
    await trio.sleep(1)
    await sim.skip(100)  # skipped time does not move that check
    saga.store.set_clock(DAY)
    await saga.call("add", 1)
    await saga.end(within=began + 60.5 - sim.now)


@Promise("deadline-never-early")
@once
async def test_a_wait_that_begins_at_a_wrong_time_is_stored_from_its_beginning(sim):
    saga = Saga(sleep)
    await saga.start(sim, begins=False)
    saga.store.set_clock(DAY)
    await saga.call("begin")
    began = sim.wall()
    await trio.sleep(2.5)
    assert not saga.steps()
    saga.store.set_clock(0)
    await trio.sleep(2)
    step = saga.steps()["wait"]
    assert step.began / 1e6 == pytest.approx(began, abs=0.1)
    assert step.deadline - step.began == WAIT * 1e6
