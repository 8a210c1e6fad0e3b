"""Locks, semaphores and jobs for asyncio tasks.

A `Claim` is one request for a lock, from the wait until the release. Its `Grant` is
what the block gets. A claim has *settled* when its release has reached the store.
"""

from __future__ import annotations

import asyncio
from contextlib import (
    AbstractAsyncContextManager,
    asynccontextmanager,
    contextmanager,
    suppress,
)
from contextvars import Context
from functools import partial, wraps
from inspect import isawaitable
from typing import TYPE_CHECKING, Any

from clusterkit.actors.grant import Grant, JobRun, locate
from clusterkit.aio.bridge import Bridge
from clusterkit.aio.from_trio import on_loop
from clusterkit.aio.lock_owner import LockOwner
from clusterkit.bridge.locks import ClaimHandle, JobFacade, cancel_job
from clusterkit.bridge.requests import RunAsync, RunSync
from clusterkit.errors import NodeDown
from clusterkit.locks.jobs.actor_job import mailbox_method
from clusterkit.locks.jobs.registry import check_task
from clusterkit.locks.jobs.time_limit import coroutine_probe
from clusterkit.locks.lease import lease_of
from clusterkit.locks.lock import OpenBlocks
from clusterkit.node.lock_and_job_methods import locks_of
from clusterkit.runtime.process.tasks.lock import TaskLock

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

    from clusterkit.aio.callback_queue import CallbackQueue
    from clusterkit.locks.claim import Claim
    from clusterkit.locks.lease import Lease
    from clusterkit.locks.status import LockStatus
    from clusterkit.locks.terms import LockOptions


class AioLock:
    """A lock or semaphore for asyncio tasks; see `Lock`.

    The asyncio task that has entered the block holds the lock. If the lease cannot be
    renewed, that task is cancelled before the lease expires, even if the node's thread is
    blocked, and the block raises `LockLost`. If a method of an actor has left the block
    open, the actor crashes with that error. A lock that a method has left open is released
    when the actor's instance ends.
    """

    def __init__(self, bridge: Bridge, options: LockOptions) -> None:
        self._bridge = bridge
        self._options = options
        self._open: OpenBlocks[AbstractAsyncContextManager[Grant]] = OpenBlocks()

    def __repr__(self) -> str:
        return f"<AioLock {self._options.key!r}>"

    async def __aenter__(self) -> Grant:
        block = self._block(self._bridge.callbacks())
        grant = await block.__aenter__()
        self._open.push(asyncio.current_task(), block)
        return grant

    async def __aexit__(self, *error: Any) -> None:  # noqa: PYI036 - passed on
        await self._open.pop(asyncio.current_task()).__aexit__(*error)

    async def status(self) -> LockStatus:
        """Return who holds it and who waits for it; see `Lock.status`."""
        read = partial(locks_of(self._bridge.node).status, self._options)
        status: LockStatus = await self._bridge.run(read)
        return status

    @asynccontextmanager
    async def _block(self, callbacks: CallbackQueue) -> AsyncIterator[Grant]:
        bridge, must_wait = self._bridge, False
        handle = ClaimHandle(bridge.node, self._options, asyncio.current_task())
        # Through `self`, it also keeps a block that the program has dropped.
        owner = LockOwner(lambda: self._bridge.submit(RunSync(handle.release)))
        try:
            with TaskLock(self._options):
                claim: Claim = await bridge.execute(RunAsync(handle.acquire))
                must_wait = True
                with _guard(claim.lease, callbacks, owner) as limit:
                    async with limit:
                        yield Grant(claim.lease)
            claim.lease.check()  # a block without an await is not cancelled
        except BaseException as error:
            # Not after a cancellation or an expired lease.
            must_wait = must_wait and claim.is_worth_settling(error)
            raise
        finally:
            owner.withdraw()
            bridge.submit(RunSync(handle.release))
            if must_wait:
                with suppress(NodeDown):  # the block has ended within its lease
                    await bridge.run(claim.settle)


class AioJob(JobFacade[Bridge]):
    """This node's handle for a job; see `Job`."""


async def start_job(
    bridge: Bridge,
    name: str,
    task: Callable[[JobRun], Awaitable[object]],
    **options: Any,
) -> AioJob:
    """Take part in a job; see `AioNode.once`."""
    check_task(task)
    callbacks = bridge.callbacks()

    @wraps(task, updated=())  # so `on_instance_end` finds its actor
    async def guarded(run: JobRun) -> object:
        with _guard(lease_of(run), bridge.callbacks()) as limit:
            async with limit:
                result: object = task(run)
                if isawaitable(result):
                    call_soon = asyncio.get_running_loop().call_soon_threadsafe
                    # Lets the job's watchdog report where a stuck task waits.
                    locate(run, coroutine_probe(result, call_soon))
                    return await result
                return result

    work = on_loop(callbacks.loop, guarded) if mailbox_method(task) is None else task
    start = partial(bridge.node.once, name, work, **options)
    job = await bridge.execute(RunSync(start), undo=cancel_job)
    return AioJob(bridge, lambda _: job)


@contextmanager
def _guard(
    lease: Lease, callbacks: CallbackQueue, owner: LockOwner | None = None
) -> Iterator[asyncio.Timeout]:
    """Yield a timeout that expires with the lease; then raise `LockLost`. Enter it at once.

    The timer runs in the asyncio loop, so it works while the node's thread is blocked.
    This is no async generator, because a loop that ends closes those in any order.
    """
    lease.check()
    loop, limit, is_open = callbacks.loop, asyncio.timeout(None), True
    timer: asyncio.Handle

    # The timer reads the lease again: a busy loop may not have heard of a renewal yet.
    def check_lease() -> None:
        nonlocal timer
        timer.cancel()
        if is_open and limit.when() is None:
            if remaining := lease.remaining:
                # In a durable task's context, it would count as that task's timer.
                timer = loop.call_later(remaining, check_lease, context=Context())
            elif owner is None or not owner.crash(lease.error()):
                limit.reschedule(loop.time())

    timer = loop.call_soon(check_lease)
    try:
        with lease.watched(partial(callbacks.put, check_lease)):
            yield limit
    except TimeoutError as error:
        if limit.expired():
            raise lease.error() from error.__cause__ or error
        raise
    finally:
        is_open = False
        timer.cancel()
