"""The gossip loop: regularly exchanges state and heartbeats with other nodes.

`peer_selection` chooses the nodes, and `cluster.state.reconciliation` compares the
state. Exchanges run concurrently, one at a time with each node, and each has a time
limit. So a node that does not answer never delays the exchanges with others.

A member that is overdue is probed by an exchange before it counts as dead. Its counter
may only be slow to arrive, through nodes with longer intervals.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import ClusterError
from clusterkit.httpcluster.client import OwnAnswer
from clusterkit.httpcluster.peer_selection import (
    PeerCandidate,
    farewell_urls,
    select_peers,
)
from clusterkit.stalls import fail_after_awake, overslept
from clusterkit.structured_logging import LogThrottle, log

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Collection, Iterable
    from random import Random

    from clusterkit.cluster.state.reconciliation import Reconciliation
    from clusterkit.cluster.state.replicas import StateStore
    from clusterkit.httpcluster.client import GossipClient
    from clusterkit.httpcluster.members import HttpMembers

logger = logging.getLogger("clusterkit.http")

STEPS: Final = 16
"""Steps in one exchange. The next exchange continues with what is still missing."""

MAX_AT_ONCE: Final = 8
"""Concurrent exchanges of one node."""

RESERVED: Final = 2
"""How many of those are kept for the first choice of a round. Absent nodes may be silent,
and must not hold up the gossip with live ones."""

NEW_ROUNDS: Final = 10
"""Rounds after its start in which a node searches for others even if it knows some."""

MAX_PROBES: Final = 4
"""Concurrent exchanges with overdue members, besides those. Most of them get no answer,
so they must not take the places of the others."""

ENOUGH: Final = 10.0
"""Seconds for one exchange. The next one continues, likewise."""


class GossipLoop:
    """Runs the exchanges of one node.

    Args:
        members: The members of the cluster.
        reconciliation: Takes the steps of an exchange.
        store: The published state, from which the loop removes what has expired.
        seeds: URLs from the options, at which other nodes may be.
        interval: Seconds between two rounds, varied at random by up to a tenth.
        refused: Counts failed exchanges, as `failed`.

    Attributes:
        listed: More URLs at which other nodes may be, from a master list.
    """

    def __init__(
        self,
        name: str,
        members: HttpMembers,
        client: GossipClient,
        reconciliation: Reconciliation,
        store: StateStore,
        seeds: Iterable[str],
        interval: float,
        rng: Random,
        refused: Counter[str],
    ) -> None:
        self.listed: Collection[str] = ()
        self._name = name
        self._members = members
        self._client = client
        self._reconciliation = reconciliation
        self._store = store
        self._seeds = tuple(dict.fromkeys(seeds))
        self._interval = interval
        self._rng = rng
        self._refused = refused
        self._new_until = trio.current_time() + NEW_ROUNDS * interval
        self._under_way: set[str] = set()
        self._probing: set[str] = set()  # those of `_under_way` with overdue members
        self._unanswered: set[str] = set()  # URLs of overdue members
        self._throttle = LogThrottle(trio.current_time)

    def __repr__(self) -> str:
        return f"<GossipLoop {len(self._under_way)} exchanges>"

    async def run(self) -> None:
        """Start a round in each interval, until cancelled."""
        async with trio.open_nursery() as nursery:
            due = trio.current_time()
            while True:
                if late := overslept(due):
                    self._members.oversleep(late)
                self._members.beat()
                overdue = self._urls(self._members.overdue())
                self._unanswered &= set(overdue.values())
                asked = {n for n, url in overdue.items() if url not in self._unanswered}
                self._members.refresh(asked)
                self._store.tidy()
                self._begin(nursery)
                self._probe(nursery, overdue.values())
                due = trio.current_time() + self._interval * self._rng.uniform(0.9, 1.1)
                await trio.sleep_until(due)

    async def farewell(self) -> None:
        """Exchange with some members once more, so that they learn of the shutdown."""
        async with trio.open_nursery() as nursery:
            for url in farewell_urls(self._alive(), self._rng):
                nursery.start_soon(self._exchange, url)

    def _alive(self) -> list[PeerCandidate]:
        """Return the other members that are alive and whose URL is known."""
        urls = self._urls(self._members.alive())
        return [
            PeerCandidate(url, self._members.is_monitor(n)) for n, url in urls.items()
        ]

    def _urls(self, names: Iterable[str]) -> dict[str, str]:
        """Return the URLs of those other members that may be dialled, by name."""
        given = {self._client.name_at(url): url for url in self._given()}
        urls = {name: self._members.url(name) or given.get(name) for name in names}
        return {name: url for name, url in urls.items() if url and name != self._name}

    def _absent(self) -> list[str]:
        """Return URLs at which there may be a node that is not an alive member.

        Seeds and listed URLs come first. Members that have left seldom return, and may
        be many, so only one of them is included.
        """
        alive = {self._name, *self._members.alive()}
        # Not this node, which has `left` during its shutdown.
        names, state = self._members.names()[1:], self._members.state
        gone = [name for name in names if state(name) == "dead"]
        if left := [name for name in names if state(name) == "left"]:
            gone.append(self._rng.choice(left))
        given = (url for url in self._given() if self._may_have_others(url, alive))
        urls = (*given, *map(self._members.url, gone))
        return list(dict.fromkeys(url for url in urls if url is not None))

    def _may_have_others(self, url: str, alive: set[str]) -> bool:
        """Return whether a node that is not in `alive` may answer at a given URL.

        At the URL of a load balancer it always may. Two parts of a cluster that share
        only this URL find each other in this way.
        """
        if alive == {self._name}:
            return True  # a URL that led to this node itself may be a load balancer's
        return self._client.name_at(url) not in alive or self._client.is_shared(url)

    def _given(self) -> tuple[str, ...]:
        return (*self._seeds, *self.listed)

    def _begin(self, nursery: trio.Nursery) -> None:
        """Start the exchanges of a round, with nodes that are not in one already."""
        alive = self._alive()
        free = [member for member in alive if member.url not in self._under_way]
        if alive and not free:
            return  # an empty `free` would mean that no member is alive
        returning = filter(None, map(self._members.url, self._members.returning()))
        absent = self._absent()
        names = self._members.alive()
        seeds = [url for url in self._seeds if self._client.name_at(url) not in names]
        is_new = trio.current_time() < self._new_until
        urls = select_peers(free, absent, self._rng, [*returning], seeds, is_new=is_new)
        for number, url in enumerate(urls):
            at_once = len(self._under_way) - len(self._probing)
            most = MAX_AT_ONCE - RESERVED if number else MAX_AT_ONCE
            if url not in self._under_way and at_once < most:
                self._under_way.add(url)
                nursery.start_soon(self._exchange, url)

    def _probe(self, nursery: trio.Nursery, urls: Iterable[str]) -> None:
        """Start exchanges with overdue members, those that were not asked yet first."""
        for url in sorted(urls, key=self._unanswered.__contains__):
            if url not in self._under_way and len(self._probing) < MAX_PROBES:
                self._under_way.add(url)
                self._probing.add(url)
                nursery.start_soon(self._exchange, url)

    async def _exchange(self, url: str) -> None:
        """Exchange with the node at a URL until both have the same state."""
        try:
            with fail_after_awake(ENOUGH):
                await self._steps(url)
        except OwnAnswer:
            log(logger, logging.DEBUG, "http_own_answer", url=url)
        except (ClusterError, ValueError, trio.TooSlowError) as error:
            self._unanswered.add(url)
            self._note_failure(url, error)
        finally:
            self._under_way.discard(url)
            self._probing.discard(url)

    def _note_failure(self, url: str, error: Exception) -> None:
        """Count a failed exchange, and warn of it while no other member is alive.

        Later, failures are normal, because dead members are tried from time to time.
        """
        self._refused["failed"] += 1
        due = None if self._alive() else self._throttle.due(url)
        level = logging.DEBUG if due is None else logging.WARNING
        reason = str(error) or type(error).__name__
        log(logger, level, "http_failed", url=url, error=reason, **(due or {}))

    async def _steps(self, url: str) -> None:
        peer = await self._client.meet(url)
        last = None
        for _ in range(STEPS):
            step = await self._reconciliation.step(peer)
            if step in (None, last):
                return
            last = step
