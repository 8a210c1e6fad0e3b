"""The table of logs, in its shortest form."""

from tests.bench.logs import measure


def test_the_costs_of_a_log_are_measured():
    assert len(measure("sqlite", 1_000, rounds=2, actions=())) == 8
