"""What `aio` and `blocking` share for locks, semaphores and jobs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.bridge.forwarding import B_co, Facade, forwarded
from clusterkit.locks.jobs.registry import Job
from clusterkit.node.lock_and_job_methods import locks_of

if TYPE_CHECKING:
    from clusterkit.locks.claim import Claim
    from clusterkit.locks.terms import LockOptions
    from clusterkit.node.node import ClusterNode


class ClaimHandle:
    """Acquires and releases a lock in the node's thread, for another thread.

    `caller` is the asyncio task or the thread that will hold the lock.
    """

    def __init__(self, node: ClusterNode, options: LockOptions, caller: object) -> None:
        self._locks = locks_of(node)
        self._options = options
        self._caller = caller
        self._claim: Claim | None = None
        self._is_released = False

    def __repr__(self) -> str:
        return f"<ClaimHandle {self._claim!r}>"

    async def acquire(self) -> Claim:
        """Wait for the grant; see `Locks.acquire`."""
        claim = self._claim = await self._locks.acquire(self._options, self._caller)
        if self._is_released:  # it was granted as its caller gave up
            self.release()
        return claim

    def release(self) -> None:
        """Begin to release the claim, now or as soon as it is granted."""
        self._is_released = True
        if self._claim is not None:
            self._locks.release(self._claim, self._caller)
            self._claim = None


class JobFacade(Facade[B_co, Job]):
    """The methods of a `Job`."""

    cancel = forwarded(Job.cancel)
    wait = forwarded(Job.wait)


async def cancel_job(job: Job) -> None:
    """Cancel a job whose caller was interrupted before it got the handle."""
    job.cancel()
