"""`Grant` and `JobRun`: what the block of a lock and the task of a job are given."""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, Protocol

from clusterkit.errors import LockLost

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Future
    from datetime import datetime

TTL: Final = 30.0
"""Default seconds of a lease."""

TIMEOUT: Final = 60.0
"""Default seconds to wait for a grant."""

job_futures: Final[ContextVar[set[Future[Any]] | None]] = ContextVar(
    "job", default=None
)
"""In the code of a run: what it has given to an executor of asyncio, and may still run."""


class _Lease(Protocol):
    """What a grant reads of its lease, which is from `locks/lease.py`."""

    options: Any
    token: int

    @property
    def remaining(self) -> float: ...
    def check(self) -> None: ...


class _Watchdog(Protocol):
    """What a run knows of its watchdog, which is from `locks/jobs/time_limit.py`."""

    overrun: str
    probe: Callable[[], Any]


class Grant:
    """A lock or a slot of a semaphore, while it is held. Any thread may use it."""

    def __init__(self, lease: _Lease) -> None:
        self._lease = lease

    def __repr__(self) -> str:
        state = f"token={self.token} remaining={self.remaining:.3f}"
        return f"<{type(self).__name__} of {self._lease.options} {state}>"

    @property
    def token(self) -> int:
        """The fencing token: a 64-bit integer that is higher than that of every earlier writer.

        It cannot fence readers or the holders of a semaphore, because several of them hold
        the lock at once.
        """
        return self._lease.token

    @property
    def remaining(self) -> float:
        """Seconds for which the grant holds without another renewal; 0 if it is over."""
        return self._lease.remaining

    def check(self) -> None:
        """Raise `LockLost` if the grant is over. It does not ask the store."""
        self._lease.check()


class JobRun(Grant):
    """One run of a scheduled job. The function that you give to `ClusterNode.once` gets it.

    Attributes:
        due: When the run was due, in the job's zone. It is the same in all attempts of the
            run.
        missed: Number of due times between the last successful run and this one.
        attempt: 1 at first. If it is higher, a part of the work may be done already.
    """

    def __init__(
        self,
        lease: _Lease,
        due: datetime,
        missed: int,
        attempt: int,
        watchdog: _Watchdog | None = None,
    ) -> None:
        super().__init__(lease)
        self.due = due
        self.missed = missed
        self.attempt = attempt
        self._watchdog = watchdog

    def check(self) -> None:
        """Raise `LockLost` if the grant is over, or the run is past its `time_limit`."""
        super().check()
        if self._watchdog is not None and self._watchdog.overrun:
            raise LockLost(self._watchdog.overrun)


def locate(run: JobRun, probe: Callable[[], Any]) -> None:
    """Tell the watchdog of a run in which thread or asyncio task it runs."""
    if (watchdog := run._watchdog) is not None:  # noqa: SLF001 - for aio and blocking
        watchdog.probe = probe
