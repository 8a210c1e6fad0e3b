"""The benchmark of a fan-out, in its shortest form."""

from tests.bench.fan_out import measure


def test_each_item_ends_once(postgres):
    assert measure(postgres, items=400).is_once
