"""`LockOptions`: the checked arguments of a lock or semaphore.

Both are a queue of claims with weights. A semaphore has its size, and each claim weighs
1. A lock has the size `MAX_SIZE`; a reader weighs 1, and a writer all of it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.errors import ConfigError
from clusterkit.errors.refused_input import out_of_range
from clusterkit.frozen import frozen
from clusterkit.names import check_timeout, to_seconds
from clusterkit.store.state.rows import check_text

if TYPE_CHECKING:
    from clusterkit.names import Duration

MAX_SIZE: Final = 1_000_000
"""Most holders of a semaphore, and most readers of a lock."""

MIN_TTL: Final = 0.1
"""Shortest lease of a lock. A renewal must be committed within a third of it."""

MAX_TTL: Final = 86_400.0
"""Longest lease of a lock. It is renewed, so a lock can be held for longer."""

WAITER_TTL: Final = 5.0
"""Longest lease of a waiter. A waiter that has died holds up the queue for this long."""


@frozen
class LockOptions:
    """What a caller asks for. `kind` is "lock", "semaphore" or "job"."""

    kind: str
    name: str
    size: int
    weight: int
    ttl: float
    timeout: float
    reentrant: bool
    previous_size: int | None = None

    def __str__(self) -> str:
        return f"{self.kind} {self.name!r:.100}"

    @property
    def key(self) -> str:
        """The name in the store. Each kind has its own names."""
        return f"{self.kind}/{self.name}"

    @property
    def waiter_ttl(self) -> float:
        """Seconds of the lease until the grant."""
        return min(self.ttl, WAITER_TTL)


def lock_options(
    name: str, ttl: Duration, timeout: Duration, *, shared: bool, reentrant: bool
) -> LockOptions:
    """Check the arguments of `ClusterNode.lock`."""
    weight = 1 if shared else MAX_SIZE
    name, ttl, timeout = _check("lock", name, ttl, timeout)
    return LockOptions("lock", name, MAX_SIZE, weight, ttl, timeout, reentrant)


def semaphore_options(
    name: str,
    size: int,
    previous_size: int | None,
    ttl: Duration,
    timeout: Duration,
    *,
    reentrant: bool,
) -> LockOptions:
    """Check the arguments of `ClusterNode.semaphore`."""
    _check_size("size", size)
    if previous_size is not None:
        _check_size("previous_size", previous_size)
    name, ttl, timeout = _check("semaphore", name, ttl, timeout)
    return LockOptions(
        "semaphore", name, size, 1, ttl, timeout, reentrant, previous_size
    )


def job_lock_options(name: str, ttl: Duration, timeout: float) -> LockOptions:
    """Check the arguments for the lock of a job."""
    name, ttl, timeout = _check("job", name, ttl, timeout)
    return LockOptions("job", name, 1, 1, ttl, timeout, reentrant=False)


def is_between(value: object, least: float, most: float) -> bool:
    """Return whether a value is a number within these bounds."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        return False
    return least <= value <= most


def _check_size(option: str, size: int) -> None:
    if type(size) is not int or not 1 <= size <= MAX_SIZE:
        raise ConfigError(
            f"{option} must be an integer from 1 to {MAX_SIZE:,}, not {size!r:.100}"
        )


def _check(
    kind: str, name: str, ttl: Duration, timeout: Duration
) -> tuple[str, float, float]:
    name = check_text(name, f"the name of a {kind}")
    if not name:
        raise ConfigError(f"the name of a {kind} must not be empty")
    seconds = to_seconds(ttl)
    if not is_between(seconds, MIN_TTL, MAX_TTL):
        raise out_of_range(
            f"ttl must be {MIN_TTL:g} to {MAX_TTL:,g} seconds, not {ttl!r:.100}; the "
            "lease is renewed for as long as the work takes",
            ttl,
        )
    return name, seconds, check_timeout(timeout)
