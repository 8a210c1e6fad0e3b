"""The deadline for a duration or a datetime, and the time of a requested retry."""

from datetime import UTC, datetime, timedelta
from math import inf

import pytest

from clusterkit import RetryAfter
from clusterkit.entities.time_arguments import (
    checked_expiry,
    requested_retry,
)
from clusterkit.errors import ConfigError

NOW = 50_000_000


@pytest.mark.parametrize(
    ("when", "deadline"),
    [
        *((passed, NOW) for passed in (0, -1, -inf, timedelta(-1))),
        *((endless, 0) for endless in (inf, 10**400)),
        (0.25, 50_250_000),
        (timedelta(minutes=1), 110_000_000),
        (datetime.fromtimestamp(70, UTC), 70_000_000),
        (datetime.fromtimestamp(0, UTC), 1),
    ],
    ids=lambda value: f"{value!s:.20}",
)
def test_only_an_endless_wait_has_no_deadline(when, deadline):
    assert checked_expiry(when, "timeout").deadline(NOW) == deadline


@pytest.mark.parametrize(
    ("pauses", "retry"),
    [([], 0), ([0], 50_100_000), ([0.2], 50_200_000), ([1, 3, 2], 53_000_000)],
)
def test_the_longest_requested_pause_counts_but_at_least_100_ms(pauses, retry):
    assert requested_retry([OSError(), *map(RetryAfter, pauses)], NOW) == retry


def test_an_endless_pause_is_refused_beside_a_finite_one():
    with pytest.raises(ConfigError, match="must be finite"):
        requested_retry([RetryAfter(1), RetryAfter(inf)], NOW)
