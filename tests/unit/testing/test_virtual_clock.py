"""The virtual clock: `trio.sleep`, cancel scopes and timers behave as with trio."""

from __future__ import annotations

import math

import pytest
import trio
import trio.testing

from clusterkit.net.timer import ScopeTimer, new_timer
from clusterkit.testing import Simulation
from clusterkit.testing.runner import run

MANY = 3_000  # cancelled sleepers; more than the clock keeps
LONG = 1e4
NONE = 0.0


def played(main):
    """Run `main(sim)`; return its trace without the line of the end."""
    return run(main, Simulation(0)).lines[:-1]


def test_a_sleep_ends_exactly_at_its_deadline():
    async def main(sim):
        for seconds in (0.1, 1 / 3, 2):
            due = sim.now + seconds
            await trio.sleep(seconds)
            assert sim.now == due
        await trio.sleep_until(7)
        assert sim.now == 7
        await trio.sleep_until(3)
        assert sim.now == 7

    played(main)


def test_a_sleep_that_was_imported_during_a_run_works_in_later_runs():
    imported = []

    async def main(sim):
        imported.append((trio.sleep, trio.sleep_until))
        sleep, sleep_until = imported[0]
        await sleep(1)
        await sleep_until(3)
        assert trio.current_time() == 3

    played(main)
    played(main)
    trio.run(main, None, clock=trio.testing.MockClock(autojump_threshold=0))


def test_sleeps_and_scopes_end_in_the_order_of_their_deadlines():
    async def main(sim):
        async def scoped():
            with trio.CancelScope(deadline=2):
                await trio.sleep_forever()
            sim.trace("scope")

        async def asleep(seconds):
            await trio.sleep(seconds)
            sim.trace("sleeper")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(asleep, 3)
            nursery.start_soon(scoped)
            nursery.start_soon(asleep, 1)

    assert played(main) == ("1.000000 sleeper", "2.000000 scope", "3.000000 sleeper")


def test_a_cancel_scope_ends_a_sleep():
    async def main(sim):
        with trio.move_on_after(1) as scope:
            await trio.sleep(100)
        assert scope.cancelled_caught
        assert sim.now == 1
        with trio.CancelScope() as scope:
            scope.cancel()
            await trio.sleep(100)
        assert scope.cancelled_caught
        assert sim.now == 1

    played(main)


@pytest.mark.parametrize("seconds", [-1, math.nan])
def test_an_invalid_time_is_refused_as_by_trio(seconds):
    async def main(sim):
        with pytest.raises(ValueError, match="must"):
            await trio.sleep(seconds)

    played(main)


def test_a_sleep_of_zero_seconds_lets_other_tasks_run():
    async def main(sim):
        ran = []

        async def other():
            ran.append(1)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(other)
            await trio.sleep(NONE)
            await trio.sleep(NONE)
            assert ran

    played(main)


def test_a_paused_task_runs_on_when_it_is_resumed():
    async def main(sim):
        async def child():
            while True:
                await trio.sleep(1)
                sim.trace("child")

        async def parent(*, task_status):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(child)
                task_status.started(trio.lowlevel.current_task())
                with trio.move_on_after(2.5):
                    await trio.sleep_forever()
                sim.trace("parent")

        async with trio.open_nursery() as nursery:
            task = await nursery.start(parent)
            await trio.sleep(1.5)
            sim.scheduler.pause(task)
            await trio.sleep(8)
            sim.trace("resume")
            sim.scheduler.resume(task)
            await trio.sleep(0.6)
            sim.scheduler.resume(task)  # it is not paused, so this does nothing
            nursery.cancel_scope.cancel()

    first, second, *late = played(main)
    assert (first, second) == ("1.000000 child", "9.500000 resume")
    assert sorted(late) == ["9.500000 child", "9.500000 parent"]


def test_cancelled_sleepers_are_removed():
    async def main(sim):
        for _ in range(MANY):
            with trio.CancelScope() as scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(trio.sleep, LONG)
                    await trio.lowlevel.checkpoint()
                    scope.cancel()
        clock = trio.lowlevel.current_clock()
        assert len(clock._asleep) < MANY / 2
        with trio.move_on_after(5):
            await trio.sleep(LONG)
        assert sim.now == 5

    played(main)


def test_trio_is_restored_after_a_run():
    before = trio.sleep, trio.sleep_until

    async def main(sim):
        assert (trio.sleep, trio.sleep_until) != before
        raise KeyError("over")

    with pytest.raises(KeyError):
        played(main)
    assert (trio.sleep, trio.sleep_until) == before


async def check_timer(timer):
    """Sleep by a timer whose deadline moves; every clock must give the same times."""
    began = trio.current_time()
    wanted = [1.0]

    def due():
        return began + wanted[0]

    async def move_up(after, seconds):
        await trio.sleep(after)
        wanted[0] = min(wanted[0], seconds)
        timer.wake_by(began + seconds)

    timer.wake_by(began)  # no task sleeps, so this does nothing
    await timer.wait_until(due)
    assert trio.current_time() == pytest.approx(began + 1)
    wanted[0] = 10.0
    async with trio.open_nursery() as nursery:
        nursery.start_soon(move_up, 1, 4)
        nursery.start_soon(move_up, 1.5, 3)
        nursery.start_soon(move_up, 2, 7)  # later than 3, so this does nothing
        await timer.wait_until(due)
        assert trio.current_time() == pytest.approx(began + 3)
    wanted[0] = 6.0
    await timer.wait_until(due)  # the former deadlines do not wake it again
    assert trio.current_time() == pytest.approx(began + 6)
    wanted[0] = 60.0
    with trio.move_on_after(1) as scope:
        await timer.wait_until(due)
    assert scope.cancelled_caught
    timer.wake_by(began)
    with trio.move_on_after(1) as scope:
        await trio.sleep_forever()
    assert scope.cancelled_caught


def test_a_timer_sleeps_on_when_its_deadline_has_moved_back():
    async def main(sim):
        wanted = [1.0]

        async def put_off():
            for later in (2.0, 3.0):
                await trio.sleep(later - sim.now - 1.5)
                wanted[0] = later

        async with trio.open_nursery() as nursery:
            nursery.start_soon(put_off)
            await new_timer().wait_until(lambda: wanted[0])
        assert sim.now == 3

    played(main)


def test_the_timer_of_the_virtual_clock_can_be_moved_up():
    async def main(sim):
        assert not isinstance(new_timer(), ScopeTimer)
        await check_timer(new_timer())

    played(main)


async def test_the_timer_of_any_other_clock_can_be_moved_up(autojump_clock):
    assert isinstance(new_timer(), ScopeTimer)
    await check_timer(new_timer())


def test_a_timer_that_has_slept_on_can_still_be_moved_up():
    async def main(sim):
        timer, wanted = new_timer(), [1.0]

        async def move():
            await trio.sleep(0.5)
            wanted[0] = 10.0
            await trio.sleep(1.5)
            wanted[0] = 3.0
            timer.wake_by(3.0)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(move)
            await timer.wait_until(lambda: wanted[0])
        assert sim.now == 3

    played(main)


@pytest.mark.parametrize("idempotent", [False, True])
def test_a_call_from_outside_the_loop_is_not_delayed(idempotent):
    async def main(sim):
        await trio.sleep(1)
        called = trio.Event()
        token = trio.lowlevel.current_trio_token()
        token.run_sync_soon(called.set, idempotent=idempotent)
        for _ in range(2):
            await trio.lowlevel.checkpoint()
        assert called.is_set()

    played(main)
