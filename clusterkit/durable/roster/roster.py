"""`Roster`: keeps one host's row, and tells the host for which kinds it waits."""

from __future__ import annotations

import logging
from contextlib import suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio

from clusterkit.durable.roster.decision import Decision, Sight, decide, seconds_to_wait
from clusterkit.durable.roster.losses import Losses
from clusterkit.durable.roster.meetings import HostMeetings, Obstacle, obstacle_between
from clusterkit.durable.roster.others import POLL, OtherHosts
from clusterkit.errors import StoreError
from clusterkit.names import NodeInfo
from clusterkit.store import host_rows
from clusterkit.store.host_rows import HostRow, HostWait, ListedHost
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from clusterkit.cluster.platform import Platform
    from clusterkit.cluster.ring.gossip_ring import GossipRing
    from clusterkit.durable.host import DurableHost
    from clusterkit.store.engine import Row, Transaction

logger = logging.getLogger("clusterkit.cluster")

R = TypeVar("R")

QUICK_POLL: Final = 0.1
"""Seconds between two reads of the rows while a wait is about to end."""

MAX_SHOWN: Final = 3
"""How many of the hosts that it waits for a host names to operators."""

_NO_ANSWER: Final = Obstacle("no_answer", "it has not answered in the store yet")
_MEETING: Final = Obstacle("meeting", "the two are about to meet")

_running: Final[set[str]] = set()
"""The keys of the rows whose hosts run in this process."""


class Roster:
    """One host's part in the protocol that the package describes."""

    def __init__(
        self, durables: DurableHost, gossip: GossipRing, platform: Platform
    ) -> None:
        self._host = host = durables.host
        self._gossip, self._platform = gossip, platform
        self._runtime, self._directory = host.runtime, host.directory
        self._database, self._recoveries = (
            host.store.database(),
            durables.task_recoveries,
        )
        self._tasks = {
            k: _tasks_of(host.kinds[k].cls) for k in sorted(self._recoveries)
        }
        self._process = platform.process()
        self._key = f"{host.runtime.name} {platform.rng.getrandbits(64):016x}"
        self._others = OtherHosts(self._has_ended)
        self._losses = Losses(host)
        self._meetings = HostMeetings(host, gossip, self._apply)
        self._rows: dict[str, ListedHost] = {}  # as this host has last read them
        self._listed: set[str] = set()
        self._digest: Row | None = None
        self._written_at = -inf
        self._write_error: StoreError | None = None
        self._waiting_kinds, self._new = set(self._tasks), set(self._tasks)
        self._excused_at: dict[str, float] = {}
        self._has_warned = False
        self._must_vote, self._writing = trio.Event(), trio.Lock()
        self._scope = trio.CancelScope()
        self._directory.on_loss = self._note_loss
        host.kind_waits.guarded = self._tasks.keys()

    def __repr__(self) -> str:
        return f"<Roster others={len(self._others.by_key)} waits={sorted(self._waiting_kinds)}>"

    async def start(self) -> None:
        """Write the row, before the host announces its kinds."""
        _running.add(self._key)
        self._database.add_clock_user(self)
        self._database.spawn(self._run, has_started := trio.Event())
        with suppress(StoreError):  # the host waits; stored work needs writes, too
            await self._write()
            if self._others.dead():
                await self._write()
        self._apply()
        has_started.set()

    async def leave(self, seconds: float) -> None:
        """Delete the row. If that fails, the next host that asks does it."""
        self._scope.cancel()
        if not self._database.is_down:
            with trio.move_on_after(seconds), suppress(StoreError):
                silent = self._others.with_less_patience()
                await self._database.transact(partial(_store_end, self._key, silent))

    async def _run(self, has_started: trio.Event) -> None:
        try:
            with self._scope:
                await has_started.wait()
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._follow_hosts)
                    nursery.start_soon(self._vote)
                    await self._poll(nursery)
        finally:
            _running.discard(self._key)

    def until_due(self, transaction: Transaction) -> float:
        """Keep a simulation from skipping time during a wait that is about to end."""
        is_settled = all(map(self._obstacle, self._missed())) and not self._losses.open
        return inf if is_settled else 0.0

    def clock_skipped(self, seconds: float) -> None:
        """Do nothing, since the roster does not use the store's clock."""

    # The three tasks.

    async def _poll(self, nursery: trio.Nursery) -> None:
        while True:
            period = QUICK_POLL if self._expects_news() else POLL
            await trio.sleep_until(self._host.poll.next_time(period))
            try:
                await self._read()
                await self._write_if_due()
            except StoreError:
                self._others.note_outage()
            self._apply()
            workers = self._others.working_on(self._tasks)
            self._meetings.meet_next(self._identity(), workers, nursery)

    def _expects_news(self) -> bool:
        """Return whether a vote is open, or a missed host is new to it or is back in sight."""
        missed = (self._others.by_key[key] for key in self._missed())
        return bool(self._losses.ready) or any(
            not one.has_answered or one.row.name in self._directory.seen
            for one in missed
        )

    async def _follow_hosts(self) -> None:
        """Write without waiting for a poll if this host, or one that returns, may work now."""
        while True:
            await self._directory.changed()
            self._apply()
            own = self._rows.get(self._key)
            has_return = own is not None and own.row.lost != self._losses.away()
            if has_return or (self._waiting_kinds and not self._missed()):
                self._must_vote.set()

    def _note_loss(self, node: str, kinds: set[str]) -> None:
        if shared := kinds & self._tasks.keys():
            self._losses.add(node, shared)
            self._must_vote.set()

    async def _vote(self) -> None:
        while True:
            await self._must_vote.wait()
            self._must_vote = trio.Event()
            await self._losses.redial()
            try:
                await self._write()
            except StoreError:
                await trio.sleep(POLL)
                self._must_vote.set()
            else:
                self._apply()

    # The store.

    async def _read(self) -> None:
        query = partial(host_rows.read_changed_hosts, self._digest)
        written_at = self._written_at
        digest, rows = await self._host.poll.read(query, 1)
        if written_at == self._written_at:  # or a vote has read later rows meanwhile
            self._digest = digest
            self._take(self._rows if rows is None else rows)

    def _take(self, rows: dict[str, ListedHost]) -> None:
        own = self._rows.get(self._key)
        has_asked = own is not None and own.row.asks and self._write_error is None
        others = {key: listed for key, listed in rows.items() if key != self._key}
        self._others.note_read(others, trio.current_time(), has_asked=has_asked)
        self._rows = rows
        self._listed.update(listed.row.name for listed in others.values())
        self._listed &= self._directory.seen

    async def _write_if_due(self) -> None:
        """Take the lock only for news. A question or an answer holds up no other host."""
        own, is_voting = self._rows.get(self._key), bool(self._losses.ready)
        decision = decide(self._key, self._wish(), self._rows, self._sight())
        if own is None or decision != (own.row, self._waiting_kinds, set(), is_voting):
            await self._write()
        elif self._others.owes_answer or (
            own.row.asks and trio.current_time() >= self._written_at + POLL / 2
        ):
            await self._transact(partial(host_rows.touch_host, self._key))
            self._note_write(own.row)

    async def _write(self) -> None:
        """Decide under the lock. If losses are ready, that is the vote on them."""
        async with self._writing:
            losses = dict(self._losses.ready)
            work = partial(_store_decision, self._key, self._wish(), self._sight())
            decision, rows = await self._transact(work)
        self._waiting_kinds, self._digest = decision.waiting_kinds, None
        self._new &= decision.waiting_kinds
        if not decision.is_open:
            self._losses.close(losses)
        self._take(rows)
        self._note_write(decision.row)

    async def _transact(self, work: Callable[[Transaction], R]) -> R:
        try:
            return await self._database.transact(work)
        except StoreError as error:
            self._write_error = error
            raise

    def _note_write(self, row: HostRow) -> None:
        self._written_at, self._write_error = trio.current_time(), None
        self._others.note_write(has_asked=row.asks)

    def _has_ended(self, key: str, row: HostRow) -> bool:
        if row.process == self._process:  # a node that was cancelled leaves its row
            return key not in _running
        return self._platform.has_ended(row.process)

    # What the decision needs.

    def _wish(self) -> HostRow:
        """Return this host's row if it waited for no kind."""
        missed = self._missed()
        unmet = [*filter(self._obstacle, missed)][:MAX_SHOWN]
        return self._identity()._replace(
            works=self._taken_kinds(),
            asks=any(one.is_inherited for one in self._others.by_key.values()),
            lost=self._losses.away(),
            waits=[self._wait_for(key, missed[key]) for key in unmet],
        )

    def _identity(self) -> HostRow:
        runtime, config = self._runtime, self._runtime.config
        return HostRow(
            address=str(NodeInfo(runtime.name, *runtime.kernel.address)),
            ring=self._gossip.announced_name,
            process=self._process,
            patience=max(config.store_timeout, config.dead_after) + POLL,
            tasks=self._tasks,
            works=[],
            asks=False,
            lost=[],
            waits=[],
        )

    def _sight(self) -> Sight:
        directory, now = self._directory, trio.current_time()
        lost = self._losses.ready.keys() - directory.seen
        return Sight(
            name=self._runtime.name,
            ring=self._gossip.announced_name,
            fellows=directory.fellows(),
            seen={node: directory.holders[node] for node in directory.seen},
            listed={*self._listed},
            linked={*filter(self._runtime.kernel.is_connected, directory.seen)},
            suspects=directory.seen.intersection(directory.suspects),
            lost=lost,
            ended={*filter(self._losses.has_ended, lost)},
            dead=self._others.dead(),
            new={*self._new},
            excused={kind for kind, at in self._excused_at.items() if at <= now},
        )

    def _taken_kinds(self) -> list[str]:
        """Return the kinds whose keys this host takes; none while it is offline, for example."""
        router, me = self._runtime.router, self._runtime.name
        taken = next((h.kinds for h in router.placement.hosts if h.node.id == me), ())
        return [kind for kind in self._tasks if router.is_starting or kind in taken]

    def _missed(self) -> dict[str, list[str]]:
        """Return the kinds for which this host waits for each other one, by its key."""
        missed: dict[str, list[str]] = {}
        if kinds := sorted(self._waiting_kinds.intersection(self._taken_kinds())):
            sight, rows = self._sight(), self._others.rows
            for kind in kinds:
                for key in sorted(sight.missed(kind, rows)):
                    missed.setdefault(key, []).append(kind)
        return missed

    def _obstacle(self, key: str) -> Obstacle | None:
        """Return why a living host was not met; None while that is open."""
        other = self._others.by_key[key]
        if not other.has_answered:
            return None
        failure = self._meetings.failures.get(key)
        return obstacle_between(self._identity(), other.row) or failure

    # What follows from the decision.

    def _apply(self) -> None:
        """Limit the waits, say why they last, and tell the rest of the host."""
        missed, kind_waits = self._missed(), self._host.kind_waits
        self._excuse(missed)
        own, rows = self._identity(), self._others.rows
        can_meet = not all(obstacle_between(own, rows[key]) for key in missed)
        if not can_meet or any(key in self._meetings.failures for key in missed):
            self._warn_once(missed)
        if self._has_warned and not self._waiting_kinds:
            self._has_warned = False
            log(logger, logging.INFO, "host_works")
        is_hopeful = bool(self._new) and not self._has_warned
        self._host.discovery.expects_host = can_meet and is_hopeful
        before = kind_waits.kinds
        kind_waits.update(self._waiting_kinds | self._losses.kinds)
        for kind in sorted(before - kind_waits.kinds):
            self._recoveries[kind].sweep_now()

    def _excuse(self, missed: Mapping[str, list[str]]) -> None:
        """Set an end to each wait in which some work would be left to nobody."""
        earlier, self._excused_at = self._excused_at, {}
        unmet = {*filter(self._obstacle, missed)}
        for kind in {kind for kinds in missed.values() for kind in kinds}:
            known = self._identity(), self._others.rows, self._sight()
            if (seconds := seconds_to_wait(kind, *known, unmet)) < inf:
                end = trio.current_time() + seconds
                self._excused_at[kind] = min(earlier.get(kind, inf), end)

    def _warn_once(self, missed: Mapping[str, list[str]]) -> None:
        key = next(filter(self._obstacle, missed), None)
        if key is not None and not self._has_warned:
            self._has_warned, wait = True, self._wait_for(key, missed[key])
            fields = {"kinds": ",".join(wait.kinds), "peer": wait.peer}
            reason = f"it works on this store, and was not met: {wait.reason}"
            log(logger, logging.WARNING, "host_waits", **fields, reason=reason)

    # For operators.

    def waits(self) -> list[HostWait]:
        """Return some of the hosts that this one waits for; first those with a known obstacle."""
        missed, kinds = self._missed(), self._host.kind_waits.kinds
        keys = sorted(missed, key=lambda key: self._obstacle(key) is None)
        waits = [self._wait_for(key, missed[key]) for key in keys[:MAX_SHOWN]]
        if kinds and self._write_error is not None:
            reason = f"it cannot write to the store: {self._write_error}"
            me = self._identity().address
            waits.append(HostWait(me, "", sorted(kinds), "store", reason))
        return waits

    def waits_of_others(self) -> list[HostWait]:
        """Return what the other living hosts wait for. An operator may not reach those hosts."""
        now = trio.current_time()
        return [
            wait
            for other in self._others.by_key.values()
            if now - other.answered_at <= other.row.patience  # one that waits, asks
            for wait in other.row.waits
        ]

    def _wait_for(self, key: str, kinds: list[str]) -> HostWait:
        other = self._others.by_key[key]
        obstacle = self._obstacle(key) or (
            _MEETING if other.has_answered else _NO_ANSWER
        )
        return HostWait(self._identity().address, other.row.address, kinds, *obstacle)


def _tasks_of(cls: Any) -> list[str]:
    version, tasks = cls._clusterkit_version, cls._clusterkit_tasks
    return [f"{version}/{name}" for name in sorted(tasks) if tasks[name].durable]


def _store_end(
    key: str, silent: Mapping[str, ListedHost], transaction: Transaction
) -> None:
    if silent:  # or this could deadlock with a decision, which changes several rows
        host_rows.lock_hosts(transaction)
    for other, listed in silent.items():
        host_rows.amend_host(other, listed, transaction)
    host_rows.delete_host(key, transaction)


def _store_decision(
    key: str, wish: HostRow, sight: Sight, transaction: Transaction
) -> tuple[Decision, dict[str, ListedHost]]:
    """Decide under the lock, and write the decision; return it with the rows after it."""
    host_rows.lock_hosts(transaction)
    rows = host_rows.read_hosts(transaction)
    decision = decide(key, wish, rows, sight)
    for other in sorted(decision.deleted):
        host_rows.delete_host(other, transaction)
        del rows[other]
    host_rows.write_host(key, decision.row, transaction)
    return decision, rows | {key: ListedHost(0, decision.row)}
