"""What `aio` and `blocking` share for locks, semaphores and jobs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, TypeVar

from clusterkit.actors.grant import TIMEOUT, TTL
from clusterkit.bridge.forwarding import B_co, Facade, forwarded
from clusterkit.locks.jobs.registry import Job
from clusterkit.locks.terms import lock_options, semaphore_options
from clusterkit.node.lock_and_job_methods import locks_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.locks.claim import Claim
    from clusterkit.locks.terms import LockOptions
    from clusterkit.names import Duration
    from clusterkit.node.node import ClusterNode

L = TypeVar("L")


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


class LocksFacade(Generic[L]):
    """The methods of a node that return locks. A subclass names their class."""

    _bridge: Any
    _lock_class: Callable[[Any, LockOptions], L]

    def lock(
        self,
        name: str,
        *,
        ttl: Duration = TTL,
        shared: bool = False,
        reentrant: bool = False,
        timeout: Duration = TIMEOUT,
    ) -> L:
        """Return a lock, for `async with` on asyncio and `with` in a thread.

        See `ClusterNode.lock`; `AioLock` and `BlockingLock` say how a lost lease ends the
        block.
        """
        options = lock_options(name, ttl, timeout, shared=shared, reentrant=reentrant)
        return self._lock_class(self._bridge, options)

    def semaphore(
        self,
        name: str,
        *,
        size: int,
        previous_size: int | None = None,
        ttl: Duration = TTL,
        reentrant: bool = False,
        timeout: Duration = TIMEOUT,
    ) -> L:
        """Return a semaphore, used as a lock is; see `ClusterNode.semaphore`."""
        options = semaphore_options(
            name, size, previous_size, ttl, timeout, reentrant=reentrant
        )
        return self._lock_class(self._bridge, options)


class JobFacade(Facade[B_co, Job]):
    """The methods of a `Job`."""

    cancel = forwarded(Job.cancel)
    wait = forwarded(Job.wait)


async def cancel_job(job: Job) -> None:
    """Cancel a job whose caller was interrupted before it got the handle."""
    job.cancel()
