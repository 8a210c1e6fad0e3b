"""More hosts than the world has. `crowd.py` plays forty."""

from tests.durable.roster.crowd import Crowd


def test_twice_the_hosts_ask_twice_as_much_and_the_larger_side_keeps_its_tasks():
    few, many = (Crowd(size, calm=10).play() for size in (4, 8))
    assert not few.disturbed | many.disturbed
    assert many.figures["calm"]["written"] == 0
    for what in "requests", "read":
        assert 0 < many.figures["calm"][what] <= 2.2 * few.figures["calm"][what]
