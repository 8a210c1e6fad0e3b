"""`LimitPoller`: finds the limits whose rate has room again, or whose leases may have ended.

Each host polls while any limit is busy, so a queue moves even if all hosts that have used it
are dead. A host that has used no limit learns of them from the sweep of `TaskRecovery`.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.turn import WAKE
from clusterkit.errors import StoreError
from clusterkit.names import OWNER
from clusterkit.store.limits.transaction import due_within, fronts, until_next_start
from clusterkit.store.limits.usage import LONGEST, busiest
from clusterkit.store.schema import exists

if TYPE_CHECKING:
    from clusterkit.entities.durable.limits.broker import Broker
    from clusterkit.entities.host import EntityHost
    from clusterkit.store.engine import Transaction
    from clusterkit.store.limits.rows import Waiter

POLL: Final = 5.0
"""Seconds between two polls."""

AHEAD: Final = POLL + 1
"""A limit gets a timer if it is due within so many seconds."""


class LimitPoller:
    """Lets the broker visit each limit when it is due."""

    def __init__(self, host: EntityHost, broker: Broker) -> None:
        self._host = host
        self._broker = broker
        self._timers: dict[str, trio.CancelScope] = {}
        self._sleep = trio.CancelScope()
        self._is_running = self._is_needed = False
        self._hosts_seen = -1
        host.store.database().add_clock_user(self)

    def __repr__(self) -> str:
        return f"<LimitPoller timers={len(self._timers)}>"

    def start(self) -> None:
        """Poll until all limits are idle."""
        self._is_needed = True
        if not self._is_running:
            self._is_running = True
            self._host.runtime.spawn(self._run)

    def expect(self, name: str, seconds: float) -> None:
        """Note when a limit is due, in place of what was known."""
        if seconds < AHEAD and name not in self._timers:
            self._timers[name] = trio.CancelScope()
            self._host.runtime.spawn(self._wait, name)
        if timer := self._timers.get(name):
            timer.deadline = trio.current_time() + min(seconds, AHEAD)

    def until_due(self, transaction: Transaction) -> float:
        """Return the seconds until a step can start; see `ClockUser`."""
        if self._broker.is_sending:
            return 0.0
        is_used = self._is_running and exists(transaction, "limit")
        return until_next_start(transaction) if is_used else inf

    def clock_skipped(self, seconds: float) -> None:
        """Poll at once; see `ClockUser`."""
        self._sleep.cancel()

    async def _wait(self, name: str) -> None:
        with self._timers[name]:
            await trio.sleep_forever()
        del self._timers[name]
        self._broker.visit(name)

    async def _renew_numbers(self, steps: list[Waiter]) -> None:
        """Let parked steps ask again, since a deploy may have changed their limits."""
        runtime = self._host.runtime
        for kind, key, *step in steps:
            if runtime.router.owner(entity := f"{kind}/{key}") == runtime.name:
                try:
                    await runtime.call(OWNER, entity, WAKE, ("slot", *step), {}, POLL)
                except Exception as error:  # noqa: BLE001 - middleware may raise anything
                    self._broker.report(error, entity=entity)

    async def _run(self) -> None:
        while self._is_needed:
            self._is_needed, self._sleep = False, trio.CancelScope()
            try:
                due, self._broker.busiest = await self._host.poll.read(_poll, LONGEST)
                if (changes := self._host.directory.changes) != self._hosts_seen:
                    steps = await self._host.poll.read(fronts, LONGEST)
                    self._host.runtime.spawn(self._renew_numbers, steps)
                    self._hosts_seen = changes
            except StoreError as error:
                self._broker.report(error)
                due, self._broker.busiest = {}, []
            self._is_needed |= due is not None
            for name, seconds in (due or {}).items():
                timer = self._timers.get(name)  # it may be newer than this answer
                if not timer or trio.current_time() + seconds < timer.deadline:
                    self.expect(name, seconds)
            with self._sleep:
                await trio.sleep_until(self._host.poll.next_time(POLL))
        self._is_running = False


def _poll(
    transaction: Transaction,
) -> tuple[dict[str, float] | None, list[dict[str, Any]]]:
    due = due_within(AHEAD, transaction)
    return due, [] if due is None else busiest(transaction)
