"""Batches take about a third of the timeout, plus the time that the store needs for any."""

import random
from types import SimpleNamespace

import pytest

from clusterkit.store.state.batch import BATCH, BatchSize

TIMEOUT = 4.5


def play(size, latency, each, wanted, rng):
    """Run batches of the wanted sizes, as far as they may be; return their times."""
    times = []
    for most in wanted:
        count = min(most, size.most)
        seconds = latency * rng.uniform(0.95, 1.05) + each * count
        size.note(count, min(seconds, TIMEOUT), has_failed=seconds >= TIMEOUT)
        times.append(seconds)
    return times


@pytest.mark.parametrize("seed", range(20))
def test_batches_end_in_time_and_use_the_store(seed):
    rng, size = (
        random.Random(seed),
        BatchSize(SimpleNamespace(timeout=TIMEOUT, latency=0)),
    )
    for _ in range(4):  # the store changes
        latency = rng.choice([0.001, 0.05, 0.5, 2])
        each = rng.choice([0, 0.0001, 0.005, 0.04, 0.4 * (latency < 2)])
        times = play(size, latency, each, [BATCH] * 30, rng)[15:]
        assert max(times) < TIMEOUT
        assert size.most == BATCH or size.most * each >= min(latency, 1) / 4


def test_small_batches_show_a_slow_store_before_a_large_one_fails():
    rng, size = random.Random(0), BatchSize(SimpleNamespace(timeout=TIMEOUT, latency=0))
    times = play(size, 0.002, 0.04, [1, 1, 3, *[BATCH] * 5], rng)
    assert TIMEOUT / 4 < max(times) < TIMEOUT / 2


def test_a_distant_store_keeps_large_batches_between_small_ones():
    rng, size = random.Random(0), BatchSize(SimpleNamespace(timeout=TIMEOUT, latency=0))
    play(size, 2, 0, [1, *[BATCH] * 10, 1, 1, 2, 1], rng)
    assert size.most == BATCH


def test_a_burst_after_single_requests_ends_in_time():
    rng, size = random.Random(0), BatchSize(SimpleNamespace(timeout=TIMEOUT, latency=0))
    assert max(play(size, 0.002, 0.04, [*[1] * 9, *[BATCH] * 5], rng)) < TIMEOUT / 2


def test_a_store_may_slow_down_to_half_its_pace():
    rng, size = random.Random(0), BatchSize(SimpleNamespace(timeout=TIMEOUT, latency=0))
    play(size, 0.002, 0.04, [1, *[BATCH] * 9], rng)
    assert max(play(size, 0.002, 0.08, [BATCH] * 9, rng)) < TIMEOUT


@pytest.mark.parametrize("seed", range(10))
def test_a_latency_that_varies_does_not_keep_batches_small(seed):
    rng, size = random.Random(seed), BatchSize(SimpleNamespace(timeout=5, latency=0))
    for most in [1, *[BATCH] * 40]:
        size.note(min(most, size.most), rng.uniform(1, 2.5), has_failed=False)
    assert size.most > BATCH / 2


@pytest.mark.parametrize("seed", range(10))
def test_a_busy_queue_learns_the_latency_from_a_quiet_one(seed):
    rng, database = random.Random(seed), SimpleNamespace(timeout=5, latency=0)
    busy, quiet = BatchSize(database), BatchSize(database)
    for _ in range(20):
        quiet.note(1, rng.uniform(1.7, 2.5), has_failed=False)
        busy.note(min(16, busy.most), rng.uniform(1.7, 2.5), has_failed=False)
        assert busy.most >= 16
