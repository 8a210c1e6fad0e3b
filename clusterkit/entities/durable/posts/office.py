"""`PostOffice`: tells the receivers on one host that the store has posts for them.

A sender's host wakes the receiver after the commit. That may fail, so each host also looks
at the backlogs in the store, and wakes the keys that it owns. It claims nothing: waking an
entity twice only costs a read.
"""

from __future__ import annotations

import logging
from collections import Counter
from contextlib import contextmanager, suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final, cast as typed

import trio

from clusterkit.cluster.reserved_names import ENTITIES
from clusterkit.entities.contention import Contention
from clusterkit.entities.durable.posts import reads
from clusterkit.entities.durable.starter import Starter
from clusterkit.entities.handover_protocol import MAX_KEYS
from clusterkit.errors import ClusterError, MailboxFull, StoreError
from clusterkit.logs import LogThrottle, log
from clusterkit.runtime.faults import describe

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.entities.durable.activation import DurableActivation
    from clusterkit.entities.durable.posts.delivery import Delivery
    from clusterkit.entities.durable.posts.inbox import Inbox
    from clusterkit.entities.durable.posts.post import Post
    from clusterkit.entities.durable.posts.reads import Backlog
    from clusterkit.entities.durable.tables import Tables
    from clusterkit.entities.host import EntityHost
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.store.engine import Transaction

logger = logging.getLogger("clusterkit.entities")

LOOK: Final = 1.0
IDLE_LOOK: Final = 30.0
"""Seconds between two looks at the store. They double up to the second number while no
post waits or is sent, and the hosts stay the same."""

COUNT_SET_ASIDE: Final = 10.0
"""Least seconds between two looks that also count the posts that are set aside."""

MAX_BACKLOG: Final = 10_000
"""Posts for one receiver from which on calls cannot add more."""

MAX_READERS: Final = 256
"""Receivers that share one query for their posts."""


class PostOffice:
    """Finds posts for the durable entities of a host.

    Args:
        host: The host; its node has a store.
        tables: Creates the table of posts.

    Attributes:
        failures: Tries that have failed on this host, by the receiver's kind.
        contention: The receivers that take no post on this host for now.
    """

    def __init__(self, host: EntityHost, tables: Tables) -> None:
        self.failures: Counter[str] = Counter()
        self.contention = Contention(host.runtime)
        self._lost: dict[str, dict[int, int]] = {}  # true tries, by receiver and post
        self._counted: dict[Delivery, None] = {}
        self._host = host
        self._tables = tables
        self._runtime = host.runtime
        self._database = host.store.database()
        self._readers: list[Inbox] = []
        self._has_readers = trio.lowlevel.ParkingLot()
        self._backlogs: list[Backlog] = []
        self._set_aside: list[Backlog] = []
        self._counted_at = -inf
        self._counts: Counter[str] = Counter()
        self._overdue: set[str] = set()
        self._unsent: dict[str, dict[str, None]] = {}  # receivers, by their owner
        self._starter = Starter(host, self._report_wait)
        self._pause = LOOK
        self._sleep = trio.CancelScope()
        self._throttle = LogThrottle(host.runtime.now, silence=10.0)

    def __repr__(self) -> str:
        return f"<PostOffice receivers={len(self._backlogs)}>"

    def read_for(self, inbox: Inbox) -> None:
        """Give an inbox its next posts, from a query that begins after this call."""
        if not self._readers:
            self._has_readers.unpark()
        self._readers.append(inbox)

    async def _serve_reads(self) -> None:
        """The inboxes that ask during one query share the next."""
        while True:
            if not self._readers:
                await self._has_readers.park()
            batch = self._readers[:MAX_READERS]
            del self._readers[:MAX_READERS]
            query = partial(reads.pages, [inbox.begin_read() for inbox in batch])
            try:
                pages, _ = await self._database.request(query, "read")
            except StoreError as error:
                self._report_unread(error)
                for inbox in batch:
                    inbox.end()
            else:
                for inbox, page in zip(batch, pages, strict=True):
                    inbox.take(page)

    def _report_unread(self, error: StoreError) -> None:
        self.look_soon()
        self.report("posts_not_read", logging.WARNING, "", error=describe(error))

    def expect_room(self, name: str, event: str) -> None:
        """Raise `MailboxFull` if too many posts wait for a receiver."""
        if self._counts[name] >= MAX_BACKLOG:
            raise MailboxFull(
                f"{self._counts[name]} posts wait for {name}, and the limit is "
                f"{MAX_BACKLOG}; post more slowly, and see with `cluster-cli posts` "
                "whether one of them fails",
                to=name,
                event=event,
            )

    def count(self, name: str) -> None:
        """Add a post that a turn has sent to the backlog, until the next look."""
        self._counts[name] += 1
        self.look_soon()  # also in case its commit lands unconfirmed

    def uncount(self, name: str) -> None:
        """Take back `count` for a turn that is undone."""
        if self._counts[name]:  # a look may have come in between
            self._counts[name] -= 1

    def samples(self, kind: str) -> Iterator[tuple[str, float]]:
        """Yield the metrics of the keys that this host owns, as of the last look."""
        waiting, set_aside = (
            [b for b in backlogs if b.kind == kind and self._owns(b.name)]
            for backlogs in (self._backlogs, self._set_aside)
        )
        yield "post_failures_total", self.failures[kind]
        yield "posts_waiting", sum(b.waiting for b in waiting)
        yield "posts_set_aside", sum(b.set_aside for b in set_aside)
        yield "post_oldest_seconds", max((b.age for b in waiting), default=0.0)

    def report(self, event: str, level: int, kind: str, **fields: object) -> None:
        """Log an event, unless the same was just logged for this kind."""
        if (more := self._throttle.due(event, kind)) is not None:
            log(logger, level, event, **fields, **more)

    # Tries that do not count.

    def note_loss(self, name: str, post: Post) -> None:
        """Remember the tries of a post before a lost race or an outage."""
        self._lost.setdefault(name, {})[post.id] = post.tries

    def note_win(self, name: str, post: Post) -> None:
        """Forget the losses of a post whose try is committed."""
        self.contention.win(name)
        if name in self._lost:
            self._lost[name].pop(post.id, None)

    def refunded(self, name: str, post: Post) -> Post:
        """Return a post with the tries that it had before this host lost a race or the store."""
        tries = self._lost[name].get(post.id) if name in self._lost else None
        return post if tries is None else post._replace(tries=min(tries, post.tries))

    @contextmanager
    def refunding(self, delivery: Delivery) -> Iterator[None]:
        """Let a shutdown take back the counted try whose handler runs in the block."""
        if self._runtime.ending is not None:
            delivery.refund()
        self._counted[delivery] = None
        try:
            yield
        finally:
            del self._counted[delivery]

    def refund_tries(self) -> None:
        """Let the shutdown of this host use up no try of the posts that run now."""
        for delivery in self._counted:
            delivery.refund()

    # Wake-ups.

    def wake(self, name: str) -> None:
        """Wake a receiver, wherever it runs."""
        owner = self._runtime.router.owner(name)
        if owner == self._runtime.name:
            self.wake_here(name)
        elif owner is not None:
            if owner not in self._unsent:
                self._unsent[owner] = {}
                self._runtime.spawn(self._send_wake_ups, owner)
            self._unsent[owner][name] = None

    async def _send_wake_ups(self, owner: str) -> None:
        while names := self._unsent[owner]:
            self._unsent[owner] = {}
            await send_wake_ups(self._runtime, owner, list(names))
        del self._unsent[owner]

    def wake_here(self, name: str) -> None:
        """Wake a receiver that this host owns; start it if it does not run."""
        self.look_soon()
        if not self.contention.left(name) and not self._wake_running(name):
            self._starter.start(name)

    def _wake_running(self, name: str) -> bool:
        kind = self._host.kind_of(name)
        activation = None if kind is None else kind.activations.get(name)
        if activation is None or not activation.has_gate:
            return False
        return typed("DurableActivation", activation).wake_for_posts()

    def _owns(self, name: str) -> bool:
        return self._runtime.router.owner(name) == self._runtime.name

    def _report_wait(self, name: str, error: str) -> None:
        kind = name.partition("/")[0]
        self.report("posts_wait", logging.WARNING, kind, entity=name, error=error)

    # The look.

    def look_soon(self) -> None:
        """Look at the store within a second, even if this host was idle."""
        if self._pause != LOOK:
            self._pause = LOOK
            self._sleep.deadline = min(self._sleep.deadline, self._runtime.now() + LOOK)

    def until_due(self, transaction: Transaction) -> float:
        """Return the seconds until a receiver here can take a post; see `ClockUser`."""
        tries = reads.next_tries(transaction)
        serves, rests = self._starter.serves, self.contention.left
        return min(
            (wait for n, wait in tries if serves(n) and not rests(n)), default=inf
        )

    def clock_skipped(self, seconds: float) -> None:
        """Look at the store at once; see `ClockUser`."""
        self.look_soon()
        self._sleep.cancel()

    async def run(self) -> None:
        """Look for due posts, until cancelled."""
        self._database.add_clock_user(self)
        self._runtime.spawn(self._serve_reads)
        self._runtime.spawn(self._follow_hosts)
        await self._host.discovery.complete.wait()
        while True:
            self._pause = min(2 * self._pause, IDLE_LOOK)
            try:
                await self.look()
            except StoreError as error:
                self._report_unread(error)
            self._sleep = trio.move_on_after(self._pause)
            with self._sleep:
                await trio.sleep_forever()

    async def _follow_hosts(self) -> None:
        """A host that is gone may not have woken its receivers, and leaves its keys."""
        while True:
            await self._runtime.router.changed()
            self.look_soon()

    async def look(self) -> None:
        """Count the backlogs, and wake the receivers of due posts that this host owns."""
        await self._tables.prepare()
        now = self._runtime.now()
        counts = now >= self._counted_at + COUNT_SET_ASIDE
        query = partial(reads.backlogs, counts_set_aside=counts)
        found, _ = await self._database.request(query, "read")
        if counts:
            self._counted_at = now
            self._set_aside = [b for b in found if b.set_aside]
        earlier = {b.name: b for b in self._backlogs if b.name in self._lost}
        self._backlogs = [b for b in found if b.waiting]
        self._counts = Counter({b.name: b.waiting for b in self._backlogs})
        self._follow_rivals(earlier)
        due = [b.name for b in self._backlogs if b.is_due and self._owns(b.name)]
        self._starter.keep_rests(due)
        if self._backlogs:
            self.look_soon()
        for name in due:
            self.wake_here(name)
        self.wake_overdue()

    def _follow_rivals(self, earlier: dict[str, Backlog]) -> None:
        """Go on backing off while another host takes the posts, until none is left."""
        for backlog in self._backlogs if earlier else ():
            if backlog.has_moved_since(earlier.get(backlog.name, backlog)):
                self.contention.extend(backlog.name)
        for name in self._lost.keys() - self._counts.keys():
            del self._lost[name]
            self.contention.win(name)

    def wake_overdue(self) -> None:
        """Wake once the receivers of other hosts that lag, as their host may be idle."""
        known = self._overdue
        overdue = [b.name for b in self._backlogs if b.is_due and b.age >= LOOK]
        self._overdue = set(overdue)
        for name in overdue:
            if name in known or self._owns(name):
                continue
            if self._runtime.router.owner(name) is None:
                self._report_wait(name, "no node hosts its kind")
            self.wake(name)


async def send_wake_ups(runtime: Runtime, owner: str, names: list[str]) -> None:
    """Wake receivers on a host. If that fails, its next look finds their posts."""
    with suppress(ClusterError):
        for start in range(0, len(names), MAX_KEYS):
            batch = names[start : start + MAX_KEYS]
            await runtime.call(owner, ENTITIES, "wake", (batch,), {}, LOOK)
