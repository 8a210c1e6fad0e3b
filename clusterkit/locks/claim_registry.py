"""`Locks`: all claims of one node, and the callers that they belong to.

A caller is a task of trio or asyncio, or a thread in one context. Only its caller
releases a claim.
"""

from __future__ import annotations

from contextlib import nullcontext
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import trio

from clusterkit.errors import LockHeld, LockTimeout
from clusterkit.locks import queue_sql
from clusterkit.locks.claim import Claim
from clusterkit.locks.lock import Lock
from clusterkit.locks.status import LockStatus, status_of
from clusterkit.locks.terms import LockOptions, lock_options, semaphore_options

if TYPE_CHECKING:
    from clusterkit.locks.queue_sql import Owner
    from clusterkit.names import Duration
    from clusterkit.store.database import Database
    from clusterkit.store.store import Store

_ENDED: Final = "this node has ended"

JOB_REQUESTS: Final = 4
"""Most requests that a node makes at once for the locks of its jobs. Hundreds of jobs may be due
together. Their requests would otherwise time out while they wait for a connection, and so would
all other requests of the node."""


class Locks:
    """The locks and semaphores of one node."""

    def __init__(self, store: Store, node: str) -> None:
        self._store = store
        self._node = node
        self._held: dict[tuple[str, object], Claim] = {}
        self._claims: dict[str, dict[Claim, None]] = {}
        self._waits: dict[trio.CancelScope, None] = {}
        self._local_queues: WeakValueDictionary[str, trio.StrictFIFOLock]
        self._local_queues = WeakValueDictionary()
        self._job_gate = trio.Semaphore(JOB_REQUESTS)
        self._has_ended = False

    def __repr__(self) -> str:
        return f"<Locks held={len(self._held)} waiting={len(self._waits)}>"

    def lock(
        self,
        name: str,
        ttl: Duration,
        timeout: Duration,
        *,
        shared: bool,
        reentrant: bool,
    ) -> Lock:
        """Return a lock; see `ClusterNode.lock`."""
        self._store.database()  # raises without a store
        options = lock_options(name, ttl, timeout, shared=shared, reentrant=reentrant)
        return Lock(self, options)

    def semaphore(
        self,
        name: str,
        size: int,
        previous_size: int | None,
        ttl: Duration,
        timeout: Duration,
        *,
        reentrant: bool,
    ) -> Lock:
        """Return a semaphore; see `ClusterNode.semaphore`."""
        self._store.database()  # raises without a store
        options = semaphore_options(
            name, size, previous_size, ttl, timeout, reentrant=reentrant
        )
        return Lock(self, options)

    async def acquire(self, options: LockOptions, caller: object) -> Claim:
        """Return a granted claim, which needs a `release`; see `ClusterNode.lock`."""
        database = self._store.database()
        await trio.lowlevel.checkpoint()
        claim = self._held.get((options.key, caller))
        if claim is None:
            claim = await self._within_timeout(database, options)
            self._held[options.key, caller] = claim
        else:
            _check_reentry(claim.options, options)
        claim.blocks += 1
        return claim

    def release(self, claim: Claim, caller: object) -> None:
        """Note the end of a block; after the last one, begin to release the claim."""
        claim.blocks -= 1
        if not claim.blocks:
            del self._held[claim.options.key, caller]
            claim.release()

    async def status(self, options: LockOptions) -> LockStatus:
        """Read who holds and who waits."""
        database = self._store.database()
        released = {owner.claim_id for owner in self._released(options)}
        rows = await database.read(queue_sql.QUEUE, name=options.key)
        return status_of(options.kind, rows, released)

    def count_waiters(self, key: str) -> int:
        """Return how many callers of this node wait for a lock; the store has only the first."""
        queue = self._local_queues.get(key)
        return 0 if queue is None else queue.locked() + queue.statistics().tasks_waiting

    def end(self) -> None:
        """Refuse all waiters, and end all leases, since the store is about to close."""
        self._has_ended = True
        for scope in self._waits:
            scope.cancel()
        for claim in self._held.values():
            claim.revoke(_ENDED)

    async def _within_timeout(self, database: Database, options: LockOptions) -> Claim:
        self._require_open(database)
        local_queue = self._local_queue(options) if options.timeout else nullcontext()
        with trio.move_on_after(options.timeout or inf) as scope:
            self._waits[scope] = None
            try:
                async with local_queue:
                    return await self._claim(database, options)
            finally:
                del self._waits[scope]
        self._require_open(database)
        raise LockTimeout(
            f"{options} was not granted within {options.timeout:g} s: it is held, or the "
            "store is slow or down; its status() shows the holders, and "
            "timeout=math.inf waits without a limit"
        )

    def _local_queue(self, options: LockOptions) -> trio.StrictFIFOLock:
        """Return this node's queue for a lock. Only its first waiter has a row and polls."""
        return self._local_queues.setdefault(options.key, trio.StrictFIFOLock())

    async def _claim(self, database: Database, options: LockOptions) -> Claim:
        listen = partial(database.listen, queue_sql.FREED, self._on_freed)
        listen(0.0)  # the notices of this node need no connection
        is_job = options.kind == "job"
        gate = self._job_gate if is_job else nullcontext()
        count_waiters = self._waits.__len__ if is_job else lambda: 1
        claim = Claim(database, options, self._node, listen, gate, count_waiters)
        self._claims.setdefault(options.key, {})[claim] = None
        database.spawn_awaited(self._keep, claim)
        try:
            await claim.acquire(() if options.timeout else self._released(options))
            self._require_open(database)
        except BaseException:
            claim.release()
            raise
        return claim

    async def _keep(self, claim: Claim) -> None:
        try:
            await claim.keep()
        finally:
            claims = self._claims[claim.options.key]
            del claims[claim]
            if not claims:
                del self._claims[claim.options.key]

    def _released(self, options: LockOptions) -> list[Owner]:
        return [c.owner for c in self._claims.get(options.key, ()) if c.is_released]

    def _on_freed(self, key: str) -> None:
        for claim in self._claims.get(key, ()):
            claim.wake()

    def _require_open(self, database: Database) -> None:
        if self._has_ended:
            raise database.closed_error(in_doubt=False)


def _check_reentry(held: LockOptions, wanted: LockOptions) -> None:
    if wanted.size != held.size:
        raise queue_sql.size_differs(wanted, held.size)
    if wanted.weight > held.weight:
        raise LockHeld(
            f"this task or thread holds {held} as a reader, and as a writer would wait "
            "for itself; take it as a writer first"
        )
    if not wanted.reentrant:
        raise LockHeld(
            f"this task or thread holds {held} already; pass reentrant=True to nest "
            "blocks, but not if the thread went back to a pool inside the first one: "
            "then end that block in the job that began it"
        )
