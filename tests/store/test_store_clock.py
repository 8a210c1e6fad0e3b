"""`StoreClock` counts on from the last reading of the store's time."""

import trio

from clusterkit.store.store_clock import StoreClock

SECOND = 1_000_000
READING = 1_800_000_000 * SECOND


async def test_it_counts_from_the_answer_and_follows_a_skip(autojump_clock):
    clock = StoreClock()
    await trio.sleep(5)
    clock.update(READING)
    await trio.sleep(2)
    assert clock.now() == READING + 2 * SECOND
    clock.clock_skipped(60)
    assert clock.now() == READING + 62 * SECOND


async def test_it_counts_from_the_latest_request(autojump_clock):
    clock = StoreClock()
    began = trio.current_time()
    await trio.sleep(5)
    assert clock.update(READING, asked_at=began + 2)
    assert not clock.update(0, asked_at=began + 1)
    assert clock.now() == READING + 3 * SECOND
