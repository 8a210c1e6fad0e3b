"""`park` speaks trio's protocol for sleeping tasks; these tests notice if that changes."""

import signal

import pytest
import trio
from trio.lowlevel import current_task
from trio.testing import wait_all_tasks_blocked

from clusterkit.trio_internals import is_parked, park, unpark

SPOT = object()


async def sleeper(log, task_status):
    """Sleep at `SPOT` until cancelled, then elsewhere."""
    with trio.CancelScope() as scope:
        task_status.started((current_task(), scope))
        while True:
            await park(current_task(), SPOT)
            log.append("woken")
    log.append("cancelled")
    await trio.sleep_forever()


async def test_each_sleep_ends_once_and_only_for_its_task(nursery):
    ours, theirs = [], []
    task, _ = await nursery.start(sleeper, ours)
    await nursery.start(sleeper, theirs)
    for _ in range(3):
        assert is_parked(task, SPOT)
        unpark(task, SPOT)
        assert not is_parked(task, SPOT)
        unpark(task, SPOT)
        await wait_all_tasks_blocked()
    assert (ours, theirs) == (["woken"] * 3, [])


async def test_a_cancelled_task_is_not_woken_now_or_from_a_later_sleep(nursery):
    log = []
    task, scope = await nursery.start(sleeper, log)
    scope.cancel()
    for _ in range(2):
        assert not is_parked(task, SPOT)
        unpark(task, SPOT)
        await wait_all_tasks_blocked()
    assert log == ["cancelled"]


async def test_a_woken_task_meets_a_cancellation_at_its_next_sleep(nursery):
    log = []
    task, scope = await nursery.start(sleeper, log)
    unpark(task, SPOT)
    scope.cancel()
    await wait_all_tasks_blocked()
    assert log == ["woken", "cancelled"]


async def test_another_spot_or_thread_does_not_wake_it(nursery):
    log = []
    task, _ = await nursery.start(sleeper, log)
    unpark(task, object())
    with pytest.raises(RuntimeError):
        await trio.to_thread.run_sync(unpark, task, SPOT)
    assert is_parked(task, SPOT)
    assert log == []


def test_ctrl_c_ends_the_sleep_of_the_main_task():
    async def main():
        token = trio.lowlevel.current_trio_token()
        token.run_sync_soon(signal.raise_signal, signal.SIGINT)
        with pytest.raises(KeyboardInterrupt):
            await park(current_task(), SPOT)

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        trio.run(main)
    finally:
        signal.signal(signal.SIGINT, before)
