"""`Lock`: a lock or semaphore as the tasks of trio use it."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import TYPE_CHECKING, Any, Generic, TypeVar

import trio

from clusterkit.actors.grant import Grant
from clusterkit.runtime.process.tasks.lock import TaskLock

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from clusterkit.locks.claim_registry import Locks
    from clusterkit.locks.status import LockStatus
    from clusterkit.locks.terms import LockOptions


T = TypeVar("T")


class Lock:
    """A lock or semaphore; `async with` takes it, and yields a `Grant`.

    `ClusterNode.lock` and `ClusterNode.semaphore` return it. Tasks may share one.
    """

    def __init__(self, locks: Locks, options: LockOptions) -> None:
        self._locks = locks
        self._options = options
        self._open: OpenBlocks[AbstractAsyncContextManager[Grant]] = OpenBlocks()

    def __repr__(self) -> str:
        return f"<Lock {self._options.key!r}>"

    async def __aenter__(self) -> Grant:
        task = trio.lowlevel.current_task()
        block = self._block(task)
        grant = await block.__aenter__()
        self._open.push(task, block)
        return grant

    async def __aexit__(self, *error: Any) -> None:  # noqa: PYI036 - passed on
        await self._open.pop(trio.lowlevel.current_task()).__aexit__(*error)

    async def status(self) -> LockStatus:
        """Return who holds it and who waits for it, on all nodes.

        Raises:
            StoreDown: The store did not answer in time.

        Cancellation:
            Ends the wait.
        """
        return await self._locks.status(self._options)

    @asynccontextmanager
    async def _block(self, task: object) -> AsyncIterator[Grant]:
        with TaskLock(self._options) as held:
            claim = await self._locks.acquire(self._options, task)
            waits = True
            try:
                with claim.lease.guard() as held.scope:
                    yield Grant(claim.lease)
            except BaseException as error:
                waits = claim.is_worth_settling(error)
                raise
            finally:
                self._locks.release(claim, task)
                if waits:
                    await claim.settle()


class OpenBlocks(Generic[T]):
    """The open blocks of one lock object, which many tasks or threads may enter at once.

    A block inside a generator belongs to the generator, which another caller may resume.
    """

    def __init__(self) -> None:
        self._blocks: dict[T, tuple[object, object]] = {}  # the owner and the caller

    def push(self, caller: object, block: T, generator: object = None) -> None:
        """Note that a caller has entered a block."""
        self._blocks[block] = generator or caller, caller

    def pop(self, caller: object, generator: object = None) -> T:
        """Return the innermost block of a generator or else a caller, and forget it.

        Raises:
            RuntimeError: The caller is in no block.
        """
        blocks = self._blocks.copy()  # other threads change it
        own = [b for b, (owner, _) in blocks.items() if owner is (generator or caller)]
        own = own or [b for b, (_, by) in blocks.items() if by is caller]
        # Frameworks may enter in one thread of a pool and leave in another.
        if not own and len({by for _, by in blocks.values()}) != 1:
            raise RuntimeError("leave a lock in the task or thread that entered it")
        *_, block = own or blocks
        del self._blocks[block]
        return block
