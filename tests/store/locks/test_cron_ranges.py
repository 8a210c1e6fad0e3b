"""A range of a cron line must rise, and the refusal gives a line that works."""

from __future__ import annotations

import pytest

from clusterkit.errors import ConfigError
from clusterkit.locks.cron_line import parse_cron_line


@pytest.mark.parametrize(
    ("line", "wrong", "right"),
    [
        ("{} * * * *", "50-10", "50-59,0-10"),
        ("0 {} * * *", "22-2", "22-23,0-2"),
        ("0 0 {} * *", "28-3", "28-31,1-3"),
        ("0 0 1 {} *", "nov-feb", "11-12,1-2"),
        ("0 0 * * {}", "fri-mon", "5-6,0-1"),
    ],
)
def test_a_range_that_falls_is_refused(line, wrong, right):
    with pytest.raises(ConfigError, match=f"{wrong}, but a range must rise.* {right}$"):
        parse_cron_line(line.format(wrong))
    assert parse_cron_line(line.format(right)) == line.format(right)
