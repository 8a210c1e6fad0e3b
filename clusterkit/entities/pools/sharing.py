"""`Sharing`: moves the waiting calls of a pool to the hosts that can run them sooner.

A host whose calls wait asks the others with `vacancy`. Each answers once it has free workers,
with their number. The asker then answers as many of its oldest calls with `Moved`, so their
senders take them there. No host relays a call, so each still runs at most once.

A host is *stranded* while none of its workers runs. Its calls are better off even in another
host's queue, so any host with a running worker takes them all. If no host can start a worker,
the calls fail with the error of `init`.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.cluster.reserved_names import ENTITIES
from clusterkit.errors import ClusterError, Moved

if TYPE_CHECKING:
    from clusterkit.entities.pools.pool import PoolActivation
    from clusterkit.errors import CallError

PATIENCE: Final = 0.002
"""Seconds for which calls wait before their host asks the others, and between two requests."""

ROUND: Final = 1.0
"""Seconds after which a host repeats its requests, and may ask other hosts than before."""

MAX_ASKED: Final = 8
"""How many hosts are asked in one round, unless the asker is stranded."""

ALL: Final = 2**31 - 1
"""The answer with which a host takes all calls of a stranded host."""


class Sharing:
    """Both ends of `vacancy`, for the pool of one host."""

    __slots__ = ("_askers", "_is_asking", "_is_closed", "_pool", "_round")

    def __init__(self, pool: PoolActivation) -> None:
        self._pool = pool
        self._askers = trio.lowlevel.ParkingLot()
        self._round = trio.CancelScope()
        self._is_asking = self._is_closed = False

    def __repr__(self) -> str:
        return f"<Sharing of {self._pool.name} askers={len(self._askers)}>"

    def note_worker(self) -> None:
        """Note that a worker has started, or has failed to start."""
        self._askers.unpark_all()
        if not self._pool.has_running_worker():
            self.ask_again()

    def close(self) -> None:
        """End all requests, since the pool is gone."""
        self._is_closed = True
        self._askers.unpark_all()
        self.ask_again()

    # The host that is asked.

    def note_vacancy(self) -> None:
        """Tell the host that has waited longest about a free worker."""
        if self._askers:
            self._askers.unpark()

    async def vacancy(self, *, is_stranded: bool) -> int:
        """Wait until this host takes calls, and return how many; 0 if it can run none."""
        pool = self._pool
        while not self._is_closed and pool.start_error() is None:
            if is_stranded and pool.has_running_worker():
                return ALL
            if vacancies := pool.vacancies():
                return vacancies
            await self._askers.park()
        return 0

    # The host that asks.

    def note_backlog(self) -> None:
        """Note that calls have found no free worker."""
        if not self._is_asking:
            self._is_asking = True
            self._pool.runtime.timers.call_after(PATIENCE, self._begin)

    def ask_again(self) -> None:
        """Begin a new round, since the hosts or the workers have changed."""
        self._round.cancel()

    def _begin(self) -> None:
        self._is_asking = bool(self._pool.mailbox.queue)
        if self._is_asking:
            self._pool.runtime.spawn(self._ask_while_calls_wait)

    async def _ask_while_calls_wait(self) -> None:
        pool = self._pool
        while pool.mailbox.queue:
            with trio.move_on_after(ROUND) as self._round:
                await self._ask_others()
                # A nursery may end normally in a cancelled round. A call that has arrived
                # since then has not been offered to the others, so it must not fail.
                await trio.lowlevel.checkpoint_if_cancelled()
                if (error := pool.start_error()) is not None:
                    self._answer_oldest(ALL, error)
                elif pool.mailbox.queue:
                    await trio.sleep_forever()
            pool.make_room()  # drops the calls that were given up
            pool.release_senders()
            await trio.lowlevel.checkpoint()
        self._is_asking = False

    async def _ask_others(self) -> None:
        """Redirect calls until none waits, or until none of the asked hosts can run one."""
        runtime, is_stranded = self._pool.runtime, not self._pool.has_running_worker()
        hosts = runtime.router.placement.kinds.get(self._pool.kind.name, ())
        others = [host.node.id for host in hosts if host.node.id != runtime.name]
        count = len(others) if is_stranded else min(len(others), MAX_ASKED)
        async with trio.open_nursery() as nursery:
            for node in runtime.kernel.rng.sample(others, count):
                nursery.start_soon(self._share_with, node)

    async def _share_with(self, node: str) -> None:
        pool = self._pool
        with suppress(ClusterError):  # a host that does not answer takes no calls
            while pool.mailbox.queue:
                args = pool.kind.name, not pool.has_running_worker()
                count = await pool.runtime.call(
                    node, ENTITIES, "vacancy", args, {}, 2 * ROUND
                )
                if not count:
                    return
                self._answer_oldest(count, Moved(node))
                await trio.sleep(PATIENCE)  # those calls are on their way
            self._round.cancel()

    def _answer_oldest(self, count: int, error: CallError) -> None:
        for _ in range(count):
            if (item := self._pool.next_call()) is None:
                return
            record, origin, *_ = item
            self._pool.runtime.inbound_calls.fail(origin, record, error)
            origin.wake()
