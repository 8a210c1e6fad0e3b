"""The store watch: a host gives up its keys if it has lost the store and others have not.

A host cannot tell by itself whether the store is down for all hosts. So it asks other hosts
to probe the store, before and after a failed probe of its own. A host that succeeds both
times is a *witness*: it proves that the store was up. If the store is down for all, there
is no witness, however late each host notices the beginning or the end of the outage.

A host gives up only the kinds that need the store. It keeps a kind while another host of
that kind has no store, or cannot take over saves. It takes a kind back at once when the
last other host of that kind goes.

Non-durable entities that have a typed state, `dump` or reminders move, too, and take their
unsaved changes along. A full disk moves no entity, because the store still answers.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.cluster.reserved_names import ENTITIES
from clusterkit.errors import ClusterError, MessageTooLarge
from clusterkit.structured_logging import LogThrottle, log

if TYPE_CHECKING:
    from clusterkit.entities.host import EntityHost

logger = logging.getLogger("clusterkit.entities")

POLL_INTERVAL: Final = 0.5
"""Seconds between two checks of the store's state, and between two probes."""

IDLE: Final = 10.0
"""A host with peers probes the store after this many seconds without an answer from it."""

WITNESS_INTERVAL: Final = 4.0
"""Least seconds between the two answers of a witness, however short `store_timeout` is."""

MAX_ASKED: Final = 3
"""Hosts of a kind that are asked at a time. If each host asked all others, an outage would
make every pair of hosts connect."""

PROBE_TIMEOUT: Final = 2.0
"""Seconds that another host has for its probe."""

MIN_TRIAL: Final = 10.0
MAX_TRIAL: Final = 160.0
"""The bounds of the *trial period*: the seconds for which all probes must succeed before the
host takes its kinds back."""

FLAP_WINDOW: Final = 300.0
"""The trial period doubles if the host gives its kinds up again within this many seconds."""


class StoreWatch:
    """Decides which kinds a host gives up.

    Attributes:
        kinds: The kinds that need the store, for their values or their reminders.
        given_up: Those of them that the host leaves to others now.
    """

    def __init__(self, host: EntityHost, kinds: list[str]) -> None:
        self.kinds = kinds
        self.given_up: frozenset[str] = frozenset()
        self._host = host
        self._runtime = host.runtime
        self._trial = MIN_TRIAL
        self._taken_back_at = -inf
        self._throttle = LogThrottle(host.runtime.now)

    def __repr__(self) -> str:
        return f"<StoreWatch given_up={sorted(self.given_up)}>"

    async def run(self) -> None:
        """Watch the store, until cancelled."""
        database = self._host.store.database()
        self._runtime.spawn(self._follow_hosts)
        while True:
            await trio.sleep(POLL_INTERVAL)
            is_idle = self._runtime.now() - database.answered_at >= IDLE
            if not database.is_down and not (is_idle and self._has_peers()):
                continue
            if database.is_down or not await database.probe():
                await self._handle_outage()

    async def _handle_outage(self) -> None:
        """Return when the store answers, and this host has all its kinds."""
        while True:
            await self._until_answer()
            if not self.given_up:
                return
            if await self._stays_up():
                self._take_back(self.given_up, "the store answers again")
                self._taken_back_at = self._runtime.now()

    async def _until_answer(self) -> None:
        """Give up each kind that has a witness, until the store answers any request."""
        database, now = self._host.store.database(), self._runtime.now
        answered_at, witnesses = database.answered_at, set[str]()
        while database.answered_at == answered_at:
            before, witnesses = witnesses, await self._ask_others(witnesses)
            if database.answered_at == answered_at:
                self._give_up(before & witnesses)
            until = now() + WITNESS_INTERVAL
            while database.answered_at == answered_at and now() < until:
                if not await database.probe():
                    await trio.sleep(POLL_INTERVAL)

    async def _stays_up(self) -> bool:
        """Return whether the store answers every probe during the trial period."""
        until = self._runtime.now() + self._trial
        while self._runtime.now() < until:
            await trio.sleep(POLL_INTERVAL)
            if not await self._host.store.database().probe():
                return False
        return True

    async def _ask_others(self, first: set[str]) -> set[str]:
        """Return some hosts that reach the store now; ask those in `first` in any case."""
        database, found = self._host.store.database(), set[str]()
        nodes = list(self._host.directory.holders)  # the live hosts
        database.rng.shuffle(nodes)
        rank = {node: (node not in first, n) for n, node in enumerate(nodes)}
        asked = {
            node: None
            for kind in self.kinds
            if kind not in self.given_up
            for node in sorted(self._successors(kind), key=rank.__getitem__)[:MAX_ASKED]
        }

        async def ask(node: str) -> None:
            with suppress(ClusterError):  # then it is no witness
                if await self._runtime.call(
                    node, ENTITIES, "reaches", (database.id,), {}, PROBE_TIMEOUT
                ):
                    found.add(node)

        async with trio.open_nursery() as nursery:
            for node in asked:
                nursery.start_soon(ask, node)
        return found

    def _others(self, kind: str) -> list[str]:
        hosts = self._runtime.router.placement.kinds.get(kind, ())
        return [host.node.id for host in hosts if host.node.id != self._runtime.name]

    def _successors(self, kind: str) -> list[str]:
        """Return the other hosts of a kind; none if any of them could lose unsaved changes."""
        others = self._others(kind)
        return others if all(map(self._host.directory.can_take_over, others)) else []

    def _has_peers(self) -> bool:
        return any(map(self._successors, self.kinds))

    async def _follow_hosts(self) -> None:
        """Take back at once each kind that would have no host."""
        while True:
            await self._runtime.router.changed()
            while orphans := frozenset(k for k in self.given_up if not self._others(k)):
                if not self._take_back(orphans, "no other host is left"):
                    await trio.sleep(POLL_INTERVAL)

    def _give_up(self, witnesses: set[str]) -> None:
        kinds = {k for k in self.kinds if not witnesses.isdisjoint(self._successors(k))}
        if not (kinds := kinds - self.given_up) or self._runtime.ending is not None:
            return
        if not self.given_up:
            is_stable = self._runtime.now() - self._taken_back_at > FLAP_WINDOW
            self._trial = MIN_TRIAL if is_stable else min(2 * self._trial, MAX_TRIAL)
        self._announce(self.given_up | kinds)
        log(
            logger,
            logging.WARNING,
            "keys_given_up",
            kinds=",".join(sorted(kinds)),
            peer=min(witnesses),
            reason="this host cannot reach the store, and the peer can",
        )

    def _take_back(self, kinds: frozenset[str], reason: str) -> bool:
        if not kinds:
            return True
        names = ",".join(sorted(kinds))
        try:
            self._announce(self.given_up - kinds)
        except MessageTooLarge as error:  # the program has filled `node.state` since
            if (due := self._throttle.due("full")) is not None:
                fields = {"kinds": names, "error": error, **due}
                log(logger, logging.ERROR, "keys_not_taken_back", **fields)
            return False
        log(logger, logging.INFO, "keys_taken_back", kinds=names, reason=reason)
        return True

    def _announce(self, given_up: frozenset[str]) -> None:
        kept = self._host.kinds.keys() - given_up
        self._host.directory.announce_remaining(kept, is_cut_off=bool(given_up))
        self.given_up = given_up
