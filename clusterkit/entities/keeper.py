"""`Keeper`: starts the entities of a kind that run without a message.

These are the keys in the class's `always`, and its *tickers*: the entities that have called
`run_every`, if the kind never goes idle and the node has a store. The store has a *mark* for
each ticker, from its first start until it calls `exit`, or starts without ticks. So the owner
of its key finds it, however its last host has ended.

The keeper only creates the missing activations. `TimerRestarts` keeps them running.
"""

from __future__ import annotations

from itertools import islice
from math import inf
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import Stale, StoreError
from clusterkit.store.scan import Scan
from clusterkit.store.schema import TICKERS

if TYPE_CHECKING:
    from clusterkit.entities.activation import Activation
    from clusterkit.entities.host import EntityHost
    from clusterkit.entities.kind import HostedKind

RECHECK: Final = 5.0
"""Seconds until the keeper looks again if the hosts stay the same, or repeats a failed request."""

SETTLE_POLL: Final = 0.5
"""Seconds between two checks whether the other hosts have handed over their keys."""

BATCH: Final = 200
"""Marks that are written together."""

_MARK: Final = b"\xc3"  # the encoded `True`


class Keeper:
    """Starts the entities of one kind on one host that need no message."""

    def __init__(self, host: EntityHost, kind: HostedKind) -> None:
        self._host = host
        self._kind = kind
        # A durable entity ticks only if it always runs, and a pool starts its own workers.
        may_tick = kind.idle == inf and not (kind.is_durable or kind.is_pool)
        self._has_marks = may_tick and host.store.is_configured
        self._unwritten: dict[str, bool] = {}  # whether each key shall have a mark
        self._has_unwritten = trio.Event()
        # No write may end during a scan, or the scan would miss that a ticker has exited.
        self._lock = trio.Lock()

    def __repr__(self) -> str:
        return f"<Keeper of {self._kind.name}>"

    def start(self) -> None:
        """Start the tasks that this kind needs."""
        if self._kind.always or self._has_marks:
            self._host.runtime.spawn(self._keep_running)
        if self._has_marks:
            self._host.runtime.spawn(self._keep_marks)

    def may_start(self, name: str) -> bool:
        """Return whether it is up to this host to start an entity without a message."""
        host, runtime = self._host, self._host.runtime
        return (
            runtime.ending is None
            and runtime.router.owner(name) == runtime.name
            and not host.directory.is_removed  # its former cluster runs the entity
            and not host.kind_waits.stands_by(self._kind.name)
        )

    async def _keep_running(self) -> None:
        host, kind = self._host, self._kind
        router, scanned = host.runtime.router, None
        await host.discovery.wait_until_joined()  # another host may run the keys
        while not host.has_ended:
            placement, pause = router.placement, RECHECK if kind.always else inf
            for name in filter(self._is_missing, kind.always):
                host.add(kind, name)
            if self._has_marks and scanned is not placement:
                if host.directory.unsettled(kind.name):  # a ticker may be on its way
                    pause = SETTLE_POLL
                elif await self._start_tickers():
                    scanned = placement
                else:
                    pause = RECHECK
            if router.placement is placement:
                with trio.move_on_after(pause):
                    await router.changed()

    def _is_missing(self, name: str) -> bool:
        return name not in self._kind.activations and self.may_start(name)

    async def _start_tickers(self) -> bool:
        """Start the marked entities of this host; return False if some may be left."""
        host, kind = self._host, self._kind
        if host.outage():
            return False
        try:
            async with self._lock:
                async for key in Scan[str](host.store, TICKERS + kind.name, "", None):
                    name = f"{kind.name}/{key}"
                    if self._unwritten.get(key, True) and self._is_missing(name):
                        if not host.make_room():
                            return False
                        ticker = host.add(kind, name)
                        ticker.must_start = ticker.is_marked = True
        except StoreError as error:
            host.report_postponed(kind, TICKERS + kind.name, error)
            return False
        return True

    def mark(self, activation: Activation, *, ticks: bool) -> None:
        """Let the store know soon whether an entity is a ticker."""
        ticks = ticks and self._has_marks and activation.name not in self._kind.always
        if ticks != activation.is_marked:
            activation.is_marked = self._unwritten[activation.key] = ticks
            self._has_unwritten.set()

    async def _keep_marks(self) -> None:
        while True:
            await self._has_unwritten.wait()
            self._has_unwritten = trio.Event()
            while not await self.write_marks():  # noqa: ASYNC110 - a retry
                await trio.sleep(RECHECK)

    async def write_marks(self) -> bool:
        """Write the changes of marks; return False if the store has failed."""
        while self._unwritten:
            if self._host.outage():
                return False
            failures: list[StoreError] = []
            async with self._lock, trio.open_nursery() as nursery:
                for key in islice(self._unwritten, BATCH):
                    nursery.start_soon(self._write_mark, key, failures)
            if failures:
                name = TICKERS + self._kind.name
                self._host.report_postponed(self._kind, name, failures[0])
                return False
        return True

    async def _write_mark(self, key: str, failures: list[StoreError]) -> None:
        store, kind = self._host.store, TICKERS + self._kind.name
        ticks = self._unwritten[key]
        try:
            version, old = await store.load_encoded(kind, key)
            if ticks != (old is not None):
                await store.save_encoded(kind, key, version, _MARK if ticks else None)
        except Stale:  # another host has written it, so the next batch reads it again
            return
        except StoreError as error:
            failures.append(error)
        else:
            if self._unwritten[key] == ticks:
                del self._unwritten[key]
