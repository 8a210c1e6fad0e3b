"""Locks, semaphores and jobs for threads, which nothing can cancel."""

from __future__ import annotations

from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import replace
from functools import partial, wraps
from inspect import CO_GENERATOR, currentframe, iscoroutine, iscoroutinefunction
from math import inf
from threading import current_thread
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.grant import Grant, JobRun, locate
from clusterkit.blocking.bridge import Bridge
from clusterkit.blocking.facades import in_thread
from clusterkit.bridge.locks import ClaimHandle, JobFacade, cancel_job
from clusterkit.bridge.requests import RunAsync, RunSync
from clusterkit.errors import ConfigError, NodeDown
from clusterkit.locks.jobs.actor_job import mailbox_method
from clusterkit.locks.jobs.registry import check_task
from clusterkit.locks.jobs.time_limit import thread_probe
from clusterkit.locks.lock import OpenBlocks
from clusterkit.names import check_timeout
from clusterkit.node.lock_and_job_methods import locks_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from types import FrameType

    from clusterkit.locks.claim import Claim
    from clusterkit.locks.status import LockStatus
    from clusterkit.locks.terms import LockOptions

_NOT_PLAIN: Final = (
    "the task of this job is async, but runs in a thread; give a plain function, or use "
    "clusterkit.aio"
)


class _Holder:
    """A thread in one context, as the holder of one lock.

    The thread alone does not identify a holder. A web framework may hand it back to its
    pool inside a block, and then run another request in it, in another context.
    """

    def __init__(self, key: str) -> None:
        self.key = key
        self.thread = current_thread()
        self.blocks: set[ClaimHandle] = set()


_holders: ContextVar[tuple[_Holder, ...]] = ContextVar("lock_holders", default=())


def _holder_of(key: str) -> _Holder:
    """Return the holder whose block of this lock the caller is in, or a new one."""
    holders = [holder for holder in _holders.get() if holder.blocks]
    for holder in holders:
        if holder.key == key and holder.thread is current_thread():
            return holder
    holder = _Holder(key)
    _holders.set((*holders, holder))
    return holder


def _running_generator() -> FrameType | None:
    """Return the innermost generator on the caller's stack.

    FastAPI resumes a dependency in another thread and another context. So only its frame
    tells which permit of a shared semaphore it gives back.
    """
    frame = currentframe()
    while frame is not None and not frame.f_code.co_flags & CO_GENERATOR:
        frame = frame.f_back
    return frame


class BlockingLock:
    """A lock or semaphore for threads; `with` takes it. See `Lock`.

    A thread cannot be cancelled, so call `Grant.check` before each step. If the lease
    was lost, the end of the block raises `LockLost`.

    The lock belongs to the thread, in its current `contextvars` context. So do not return
    the thread to a pool while the block is open, unless the pool runs each piece of work in
    its own context, as FastAPI does.
    """

    def __init__(self, bridge: Bridge, options: LockOptions) -> None:
        self._bridge = bridge
        self._options = options
        self._open: OpenBlocks[AbstractContextManager[Grant]] = OpenBlocks()

    def __repr__(self) -> str:
        return f"<BlockingLock {self._options.key!r}>"

    def __enter__(self) -> Grant:
        block = self._block()
        grant = block.__enter__()
        self._open.push(current_thread(), block, _running_generator())
        return grant

    def __exit__(self, *error: Any) -> None:  # noqa: PYI036 - passed on
        self._open.pop(current_thread(), _running_generator()).__exit__(*error)

    def status(self) -> LockStatus:
        """Return who holds it and who waits for it; see `Lock.status`."""
        read = partial(locks_of(self._bridge.node).status, self._options)
        status: LockStatus = self._bridge.run(read)
        return status

    @contextmanager
    def _block(self) -> Iterator[Grant]:
        options, waits = self._options, False
        # This bridge starts no new node after a fork. A timeout of 0 means one try.
        bridge, left = self._bridge.within(options.timeout or inf)
        if options.timeout and left != options.timeout:
            options = replace(options, timeout=check_timeout(left))
        holder = _holder_of(options.key)
        handle = ClaimHandle(bridge.node, options, holder)
        holder.blocks.add(handle)
        try:
            claim: Claim = bridge.execute(RunAsync(handle.acquire))
            waits = True
            claim.lease.check()
            yield Grant(claim.lease)
            claim.lease.check()
        except BaseException as error:
            waits = waits and claim.is_worth_settling(error)
            raise
        finally:
            holder.blocks.remove(handle)
            bridge.submit(RunSync(handle.release))
            if waits:
                with suppress(NodeDown):  # the block has ended within its lease
                    bridge.run(claim.settle)


class BlockingJob(JobFacade[Bridge]):
    """This node's handle for a job; see `Job`."""


def start_job(
    bridge: Bridge, name: str, task: Callable[[JobRun], object], **options: Any
) -> BlockingJob:
    """Take part in a job; see `BlockingNode.once`."""
    check_task(task)
    needs_thread = mailbox_method(task) is None  # else its actor runs it
    if needs_thread and iscoroutinefunction(task):
        raise ConfigError(_NOT_PLAIN)

    @wraps(task, updated=())  # so `on_instance_end` finds its actor
    def checked(run: JobRun) -> object:
        locate(run, thread_probe())
        run.check()
        try:
            result = task(run)
        except SystemExit as end:  # it would end each node that tries the run
            if end.code:
                raise RuntimeError(f"the task ran sys.exit({end.code!r})") from end
            return None
        if iscoroutine(result):
            result.close()
            raise ConfigError(_NOT_PLAIN)
        return result

    bridge = Bridge(bridge.thread)  # the job stays with this process
    limiter = trio.CapacityLimiter(1)  # hooks share only 40 threads
    work: Any = in_thread(checked, limiter) if needs_thread else task
    start = partial(bridge.node.once, name, work, **options)
    job = bridge.execute(RunSync(start), undo=cancel_job)
    return BlockingJob(bridge, lambda _: job)
