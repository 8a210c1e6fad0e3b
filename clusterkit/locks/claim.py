"""`Claim`: one row in the queue of a lock, from joining it to its release."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import LockTimeout, StoreDown, StoreError
from clusterkit.locks import queue_sql
from clusterkit.locks.lease import Lease
from clusterkit.locks.queue_sql import Owner
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from contextlib import AbstractAsyncContextManager

    from clusterkit.locks.terms import LockOptions
    from clusterkit.store.database import Database

logger = logging.getLogger("clusterkit.locks")

FIRST_POLL: Final = 0.01
LONGEST_POLL: Final = 0.25
"""Seconds between two polls of a waiter; they double while the queue stands still."""

FRONT: Final = 4
"""Positions at the front of a queue whose waiters listen for releases. Listening takes a
connection, and all nodes of a cluster may wait for one lock."""

LISTEN: Final = 1.0
"""Seconds for which a waiter at the front listens after each poll."""

LATE_GRANTS: Final = 5
"""Number of grants that may come too late for use before the caller gets an error."""

RELEASE_WAIT: Final = 1.0
"""Most seconds that the end of a block waits for the release, which then goes on."""


class Claim:
    """One caller's claim. The caller runs `acquire`, and the store runs `keep`.

    Args:
        listen: Lets releases on other nodes call `wake` for so many seconds.
        gate: Is held during each request to the store, except a holder's renewals. The wait for
            it does not count against the store's timeout.
        count_waiters: Returns how many waiters of this node share one poll per `FIRST_POLL`.

    Attributes:
        options: What is asked for.
        owner: Identifies the row.
        lease: The lease, after `acquire` has returned.
        blocks: Number of open blocks that hold the claim.
    """

    lease: Lease

    def __init__(
        self,
        database: Database,
        options: LockOptions,
        node: str,
        listen: Callable[[float], None],
        gate: AbstractAsyncContextManager[None],
        count_waiters: Callable[[], int],
    ) -> None:
        self.options = options
        size = options.size if options.previous_size else 0
        self.owner = Owner(f"{database.rng.getrandbits(96):024x}", node, size)
        self.blocks = 0
        self._database = database
        self._listen = listen
        self._gate = gate
        self._count_waiters = count_waiters
        self._interval = options.ttl / 3
        self._ticket = 0
        self._asked = 0.0
        self._may_have_row = False
        self._wanted = trio.CancelScope()
        self._woken = trio.Event()
        self._granted = trio.Event()
        self._gone = trio.Event()

    def __repr__(self) -> str:
        return f"<Claim of {self.options} ticket={self._ticket} blocks={self.blocks}>"

    @property
    def is_released(self) -> bool:
        """Whether `release` was called."""
        return self._wanted.cancel_called

    async def acquire(self, released: Sequence[Owner]) -> None:
        """Join the queue, and wait for the grant; see `queue_sql.join`."""
        late = 0
        while late < LATE_GRANTS:
            async with self._gate:
                is_granted = await self._ask(released)
            if not is_granted:
                if not self.options.timeout:
                    self._may_have_row = False
                    raise LockTimeout(f"{self.options} is not free; try again later")
                await self._wait()
            elif trio.current_time() < self._asked + self._interval:
                self.lease = Lease(self.options, self._ticket, self._asked)
                self._granted.set()
                return
            else:
                late += 1
        raise StoreDown(
            f"the store takes more than {self._interval:.3g} s to grant {self.options}, "
            "which is a third of its ttl; choose a longer ttl",
            "not done",
        )

    def wake(self) -> None:
        """Make a waiting claim poll the queue now."""
        self._woken.set()

    def revoke(self, reason: str) -> None:
        """End the lease, if there is one. The row stays until `release`."""
        if self._granted.is_set():
            self.lease.end(reason)

    def release(self) -> None:
        """Begin to remove the row."""
        self.revoke("its block has ended")
        self._wanted.cancel()

    def is_worth_settling(self, error: BaseException) -> bool:
        """Return whether a block that has raised should wait for its release.

        It should not if it was cancelled, or if its lease is over.
        """
        return isinstance(error, Exception) and self.lease.remaining > 0

    async def settle(self) -> None:
        """Wait briefly for a release that has begun, so that others find the lock free."""
        if self.is_released:
            # Shielded, so that no cancellation replaces the outcome of the block.
            with trio.move_on_after(RELEASE_WAIT, shield=True):
                await self._gone.wait()

    async def keep(self) -> None:
        """Renew the claim from its grant until `release`, and then remove it."""
        try:
            with self._wanted:
                await self._granted.wait()
                await self._renew()
                self.revoke("its lease has expired in the store")
            if self._may_have_row:
                await self._remove()
        finally:
            self._gone.set()

    async def _ask(self, released: Sequence[Owner]) -> bool:
        """Renew the claim, or join the queue if it has none; return if it is granted."""
        options, transact, place = self.options, self._database.transact, None
        self._may_have_row = True
        if self._ticket:
            self._asked = trio.current_time()
            place = await transact(
                partial(queue_sql.advance, options, self.owner, self._ticket)
            )
        if place is None:
            self._ticket, self._asked = 0, trio.current_time()
            join = partial(queue_sql.join, options, self.owner, released)
            place = await transact(join)
        self._ticket = place.ticket
        if place.clock_went_back:
            log(logger, logging.WARNING, "lock_clock_went_back", lock=options.key)
        if place.other_size:
            raise queue_sql.size_differs(options, place.other_size)
        return place.is_granted

    async def _wait(self) -> None:
        """Read the queue until the claim seems to fit, or has to be renewed."""
        options, renewal = self.options, self._asked + self.options.waiter_ttl / 3
        pause = expiry = shortest = FIRST_POLL * self._count_waiters()
        places, polled_at = 0.0, trio.current_time()
        while True:
            with trio.move_on_at(
                min(renewal, trio.current_time() + min(pause, expiry))
            ):
                await self._woken.wait()
            self._woken = trio.Event()
            if trio.current_time() >= renewal:
                return
            async with self._gate:
                [(ahead, expiry_us)] = await self._database.read(
                    queue_sql.LIVING_AHEAD, name=options.key, ticket=self._ticket
                )
            before = places
            places = (ahead + options.weight - options.size) / options.weight
            if places <= 0:
                return
            now = trio.current_time()
            if places < before:  # poll again when half of the rest should have left
                pause = (now - polled_at) * places / (before - places) / 2
            else:
                pause *= 2
                if places <= FRONT:
                    self._listen(LISTEN)
            pause = max(min(pause, LONGEST_POLL), shortest)
            expiry, polled_at = expiry_us / 1e6, now

    async def _renew(self) -> None:
        """Renew until the row is gone.

        This goes on after the lease is over, because a block may take long to end.
        """
        place = queue_sql.QueuePlace(self._ticket, is_granted=True)
        work = partial(queue_sql.renew, self.options, self.owner, place)
        # Less than the lease, so that a connection that hangs leaves time for another.
        timeout = min(self._interval, self._database.timeout)
        due, is_failing = self._asked + self._interval, False
        while True:
            await trio.sleep_until(due)
            asked = trio.current_time()
            try:
                if not await self._database.transact(work, timeout=timeout):
                    return
            except StoreError as error:
                if not is_failing:
                    self._log("lock_not_renewed", error)
                due, is_failing = asked + timeout / 4, True
            else:
                self.lease.extend(asked)
                due, is_failing = asked + self._interval, False

    async def _remove(self) -> None:
        work = partial(queue_sql.release, self.options, self.owner, self._ticket)
        try:
            async with self._gate:
                await self._database.transact(work, timeout=self.options.ttl)
        except StoreError as error:  # the row expires by itself
            self._log("lock_not_released", error)

    def _log(self, event: str, error: StoreError) -> None:
        log(logger, logging.WARNING, event, lock=self.options.key, error=error)
