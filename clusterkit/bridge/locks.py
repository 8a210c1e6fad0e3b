"""`ClaimHandle`: a claim in the node's thread, for a block that runs in another."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.node.lock_and_job_methods import locks_of

if TYPE_CHECKING:
    from clusterkit.locks.claim import Claim
    from clusterkit.locks.jobs import Job
    from clusterkit.locks.terms import Terms
    from clusterkit.node.node import ClusterNode


class ClaimHandle:
    """Takes and releases a claim; all methods run in the node's thread.

    Args:
        node: The node.
        terms: What is asked for.
        caller: The asyncio task or the thread of the block.
    """

    def __init__(self, node: ClusterNode, terms: Terms, caller: object) -> None:
        self._locks = locks_of(node)
        self._terms = terms
        self._caller = caller
        self._claim: Claim | None = None
        self._is_released = False

    def __repr__(self) -> str:
        return f"<ClaimHandle {self._claim!r}>"

    async def acquire(self) -> Claim:
        """Wait for the grant; see `Locks.acquire`."""
        claim = self._claim = await self._locks.acquire(self._terms, self._caller)
        if self._is_released:  # it was granted as its caller gave up
            self.release()
        return claim

    def release(self) -> None:
        """Begin to release the claim, now or as soon as it is granted."""
        self._is_released = True
        if self._claim is not None:
            self._locks.release(self._claim, self._caller)
            self._claim = None


async def cancel_job(job: Job) -> None:
    """Cancel a job whose caller was interrupted before it got the handle."""
    job.cancel()
