"""The table of indexes, in its shortest form."""

from tests.bench.find import measure


def test_pages_and_commits_are_measured():
    assert len(measure("sqlite", 1_000, 0, rounds=1)) == 8
