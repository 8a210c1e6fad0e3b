"""The verdict of the soak."""

from tests.bench.soak import Minute, growth


def test_a_warm_up_and_one_slow_minute_are_no_growth():
    minutes = [Minute(min(60 + 10 * n, 100), 2, 9) for n in range(20)]
    minutes[-1] = Minute(100, 30, 900)
    assert growth(minutes) == []


def test_memory_and_latency_that_rise_are_growth():
    assert growth([Minute(100 + 2 * n, 2, 9 * n) for n in range(20)]) == [
        "megabytes grew from 114.0 to 134.0",
        "p99 grew from 63.0 to 153.0",
    ]
