"""Receives records from the network and delivers them to mailboxes and waiting callers.

`Inbound` is the kernel's `Observer`. The kernel acknowledges each record that it passes
on, so from then on this node is responsible for it: nothing here blocks or raises, and
a record that cannot be accepted is answered or counted.
"""

from __future__ import annotations

import logging
from collections import Counter
from itertools import repeat
from math import inf
from typing import TYPE_CHECKING, Any, Final, cast as typed

import trio

from clusterkit.actors.metadata import stamp
from clusterkit.errors import ClusterError, MailboxFull, NodeDown, NoSuchActor
from clusterkit.events import Refused, Undelivered
from clusterkit.logs import LogThrottle, log
from clusterkit.names import MAX_ACTOR_NAME
from clusterkit.net.link import Link
from clusterkit.net.peer import GATHER, count_casts
from clusterkit.runtime.drop_counts import MAX_TEXT
from clusterkit.runtime.faults import from_fault, text_of
from clusterkit.runtime.receive.streams import InboundStreams
from clusterkit.runtime.send.outbound import no_actor
from clusterkit.wire import messages as m
from clusterkit.wire.codec import too_large

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.events import BusyReason, Event
    from clusterkit.net.peer import Peer
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.wire.conversation import FailedRecords
    from clusterkit.wire.messages import Record

logger = logging.getLogger("clusterkit.actors")

MANY: Final = 8
"""Casts in a frame from which on it is faster to deliver all at once."""

MAX_CHOKED: Final = 131_072
"""Actors of one peer for which its Chokes are remembered, since the peer chooses their
names. It is more than the default of `max_entities`. Further Chokes are ignored."""

_TOO_MANY: Final = "too many calls from this node are open"
_UNREAD: Final = "too many answers to this node are unread"


class Inbound:
    """Handles everything that peers send.

    Args:
        runtime: The node's.

    Attributes:
        undelivered: Casts from this node that may not have arrived, by peer.
        refused: Casts from this node that a full mailbox refused, by peer.
        streams: Handles the records of streams.
        each: Average size in bytes of the records in the current frame.
        enlist: Returns an entity that waits for room on this full host, for a peer's
            cast of some bytes; None if the cast is refused.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.each = 0
        self.enlist: Callable[[str, Peer, int], Process | None] = lambda *_: None
        self._has_chokes = False
        self.undelivered: Counter[str] = Counter()
        self.refused: Counter[str] = Counter()
        self.streams = InboundStreams(runtime)
        self._refusals = LogThrottle(trio.current_time, silence=10.0)
        self._table = {
            m.FAULT: self._on_fault,
            m.CANCEL: self._on_cancel,
            m.MONITOR: self._on_monitor,
            m.DEMONITOR: self._on_demonitor,
            m.DOWN: self._on_down,
            m.CHOKE: self._on_choke,
            m.UNCHOKE: self._on_unchoke,
            m.REFUSED: self._on_refused,
            m.UNTAKEN: self._on_untaken,
            m.CROWDED: self._on_crowded,
            **self.streams.table,
        }

    def deliver(self, peer: Peer, records: list[Record], size: int) -> None:
        """Handle the `records` of one frame of `size` bytes; there is at least one."""
        outbox = peer.outbox
        waiting = len(outbox.queue) + len(outbox.control)  # at most, but found quickly
        if waiting > peer.max_waiting and peer.has_stopped_reading:
            peer.cut_off("unread")
            return
        runtime = self._runtime
        if runtime.middleware.sees_all:
            stamp(records, runtime.now())
        # Most frames have records of one kind, and each kind has a shortcut.
        kind, done = records[0][0], 0
        if kind == m.REPLY:
            done = runtime.calls.resolve_leading(records, peer)
        elif kind == m.CAST and len(records) >= MANY:
            done = self._deliver_casts(peer, records, size)
        if done == len(records):
            return
        now, room = runtime.now(), self.room_for_calls(peer)
        last = None
        if kind == m.CALL and len(peer.open_calls) + len(records) <= room:
            done, last = self._answer_leading(peer, records, now)
        if done < len(records):
            self._deliver_each(peer, records[done:], size // len(records), now, room)
            if last is not None:
                last.lose_rest()

    def _answer_leading(
        self, peer: Peer, records: list[Record], now: float
    ) -> tuple[int, Process | None]:
        """Answer the leading calls at once; see `DirectLoop.take_now`.

        Returns:
            How many they were, and the actor of the last one.
        """
        runtime, outbox = self._runtime, peer.outbox
        done, last, until = 0, None, now + m.MIN_BUDGET
        # Calls of one read must all be in the mailbox before the first runs: a later frame
        # may cancel them, and must not meet a crash or a full outbox that they cause.
        if len(records) > 1 and peer.connection and peer.connection.session.has_backlog:
            return done, last
        while records[done][0] == m.CALL:
            process = runtime.registry.get(records[done][1])
            if process is None or not (
                taken := process.take_now(records, done, peer, now, until)
            ):
                break
            done, last = done + taken, process
            if (
                done == len(records)
                or process.ended is not None
                or (now := runtime.now()) >= until
            ):
                break
            if len(outbox.queue) >= GATHER:
                peer.flush()
        if done:
            peer.flush()
        return done, last

    def _deliver_each(
        self, peer: Peer, records: list[Record], each: int, now: float, room: int
    ) -> None:
        """Handle records of any kind, of `each` bytes; the rest is as for `open_call`."""
        runtime = self._runtime
        lookup, resolve = runtime.registry.get, runtime.calls.resolve
        self.each = each
        for record in records:
            kind = record[0]
            if kind == m.REPLY:
                resolve(record[1], peer, record[2])
                continue
            if kind > m.CAST:
                self._table[kind](peer, record)
                continue
            process = lookup(record[1]) or self.activate(peer, record)
            if process is None:
                continue
            # `Mailbox.full` and `put`, inlined: this runs for every message.
            mailbox = process.mailbox
            if (
                len(mailbox.queue) >= mailbox.mark or mailbox.bytes >= mailbox.byte_mark
            ) and not runtime.backpressure.accepts(
                process, peer, each if kind == m.CAST else None
            ):
                runtime.backpressure.refuse(process, peer, record)
                continue
            deadline = (
                inf if kind == m.CAST else self.open_call(peer, record, now, room)
            )
            if deadline is None:
                continue
            if mailbox.task is not None:
                mailbox.wake()
            mailbox.queue.append((record, peer, each, deadline))
            mailbox.bytes += each
        if self._has_chokes:
            self._hold_casts(peer)

    def _hold_casts(self, peer: Peer) -> None:
        """Apply the Chokes of a frame to the outbox, all in one pass."""
        self._has_chokes = False
        runtime, pending = self._runtime, self._runtime.calls.pending
        for entry in peer.hold_casts(lambda n: getattr(pending.get(n), "actor", None)):
            call = pending[typed("int", entry.about)]
            error = runtime.backpressure.full(peer.name, call.actor, call.event)
            self._fail(peer, call.id, error)

    def _deliver_casts(self, peer: Peer, records: list[Record], size: int) -> int:
        """Deliver many casts to one actor at once; return how many.

        If there are other records among them, or if they do not all fit below the
        mailbox's mark, it delivers none.
        """
        actor = records[0][m.ACTOR]
        process = self._runtime.registry.get(actor)
        if process is None:
            return 0
        mailbox = process.mailbox
        if (
            len(mailbox.queue) + len(records) > mailbox.mark
            or mailbox.bytes + size > mailbox.byte_mark
        ):
            return 0
        each = size // len(records)
        if process.handle_burst(records, peer, each):
            if process.ended is not None and peer.connection is not None:
                peer.connection.after_read.append(process.lose_rest)
            return len(records)
        if not m.are_casts_to(actor, records):
            return 0
        if mailbox.task is not None:
            mailbox.wake()
        mailbox.queue.extend(zip(records, repeat(peer), repeat(each), repeat(inf)))
        mailbox.bytes += each * len(records)
        return len(records)

    def drop_unknown(self, record: Record, peer: str) -> None:
        """Count and log a cast to an actor that does not exist."""
        runtime, actor = self._runtime, record[m.ACTOR]
        runtime.drop_counts.drop("no_actor", peer=peer, actor=actor)
        error = no_actor(runtime, actor)
        runtime.dropped_casts.log(actor, record[m.EVENT], peer, error)

    def records_failed(self, peer: Peer, failed: FailedRecords) -> None:
        """Fail the calls and count the casts that were lost with a conversation."""
        for entry in failed.dropped:
            if entry.kind in m.ASKS:
                self._fail(peer, entry.about, self._down(peer, "not sent"))
        for entry in failed.lost:
            if entry.kind in m.ASKS:
                self._fail(peer, entry.about, self._down(peer, "unknown"))
        for entry in failed.too_large:
            if entry.kind in m.ASKS:
                error = too_large(len(entry.data), peer.max_message)
                self._fail(peer, entry.about, error)
        if any(e.kind in m.OF_STREAMS for e in (*failed.lost, *failed.too_large)):
            self.streams.lose(peer, lambda: self._down(peer, "unknown"))
        if failed.peer_is_new:
            self._forget_former(peer)
        for actor, n in count_casts(failed).items():
            self.report_undelivered(peer.name, actor, n)

    def _forget_former(self, peer: Peer) -> None:
        """End the calls, streams and monitors of a peer's former process."""
        runtime = self._runtime
        # A call that was sent may have run, but its answer is lost.
        runtime.calls.fail_all(
            peer,
            lambda: self._down(peer, "unknown"),
            lambda pending: peer.outbox.has_left(pending.ticket),
        )
        runtime.inbound_calls.cancel_all_of(peer)
        self.streams.purge(peer)
        runtime.monitors.lost_sent(peer)
        runtime.monitors.forget(peer)

    def report_undelivered(self, peer: str, actor: str, n: int) -> None:
        """Count, publish and log casts that may not have arrived."""
        self.undelivered[peer] += n
        self.notify(Undelivered(peer, actor, n))
        log(logger, logging.WARNING, "undelivered", peer=peer, actor=actor, n=n)

    def peer_down(self, peer: Peer, reason: str) -> None:
        """Fail what waits for a peer that is down; withdraw its unsent calls."""
        runtime = self._runtime
        for entry in peer.outbox.remove(lambda entry: entry[1] in m.ASKS):
            self._fail(peer, entry.about, self._down(peer, "not sent"))
        self.streams.lose(peer, lambda: self._down(peer, "unknown"))
        runtime.calls.fail_all(peer, lambda: self._down(peer, "unknown"))
        runtime.monitors.lost(peer)
        if peer.role == "client":
            runtime.inbound_calls.cancel_all_of(peer)
            runtime.monitors.forget(peer)

    def is_needed_by(self, peer: Peer) -> bool:
        """Return whether a call or a monitor of the peer is open here."""
        return bool(peer.open_calls) or self._runtime.monitors.held_by(peer)

    def peer_left(self, peer: Peer) -> None:
        """Cancel the peer's calls: after its Bye it waits for no answers."""
        self._runtime.inbound_calls.cancel_all_of(peer)

    def notify(self, event: Event) -> None:
        """Publish an event."""
        self._runtime.notify(event)

    def _fail(self, peer: Peer, call_id: Any, error: ClusterError) -> None:
        if call_id in self._runtime.calls.pending:
            self._runtime.calls.fail(call_id, peer, error)

    def _down(self, peer: Peer, outcome: str) -> NodeDown:
        if not isinstance(peer, Link) or peer.reconnects >= 0:
            if self._runtime.kernel.me.role == "client":
                text = f"the connection to {peer.name} is lost ({outcome})"
                return NodeDown(text, outcome)
            return NodeDown(f"{peer.name} went down ({outcome})", outcome)
        why = str(peer.failure or "its address is not known")
        why = why.removeprefix(f"{peer.name}: ")
        return NodeDown(f"{peer.name} is not reachable ({why}); {outcome}", outcome)

    def room_for_calls(self, peer: Peer) -> int:
        """Return how many calls a peer may have open; none while its outbox is full."""
        outbox = peer.outbox
        if (outbox.bytes or outbox.bulk_bytes or outbox.burst) and peer.full:
            return 0
        return self._runtime.config.inbound_calls

    def open_call(
        self, peer: Peer, record: Record, now: float, room: int
    ) -> float | None:
        """Add a call to the peer's open calls; return its deadline, None if refused.

        Args:
            peer: The caller.
            record: The call.
            now: When its frame arrived.
            room: What `room_for_calls` returned then.
        """
        open_calls = peer.open_calls
        call_id, budget = record[m.CALL_ID], record[m.BUDGET]
        if call_id in open_calls:
            # Otherwise nothing would end the older call with this number.
            self._runtime.inbound_calls.cancel(peer, call_id)
        if len(open_calls) >= room:
            self._refuse_call(peer, record)
            return None
        open_calls[call_id] = record
        return now + budget / 1000 if budget > 0 else inf

    def activate(self, peer: Peer, record: Record) -> Process | None:
        """Return a new entity for a message that has no actor; else refuse it."""
        runtime, actor = self._runtime, record[m.ACTOR]
        try:
            process = runtime.activate(actor)
        except MailboxFull as error:
            if record[m.KIND] != m.CAST:
                runtime.drop_counts.refuse("mailbox_full", peer=peer.name, actor=actor)
                runtime.inbound_calls.refuse(peer, record, error)
                return None
            process = self.enlist(actor, peer, self.each)
            if process is None:
                runtime.drop_counts.drop("mailbox_full", peer=peer.name, actor=actor)
                runtime.post_control(peer, [m.REFUSED, actor, 1])
            return process
        if process is None:
            self._no_such_actor(peer, record)
        return process

    def _no_such_actor(self, peer: Peer, record: Record) -> None:
        """Refuse a call or stream to an actor that does not exist; drop a cast."""
        if record[m.KIND] == m.CAST:
            self.drop_unknown(record, peer.name)
            return
        runtime = self._runtime
        what = no_actor(runtime, record[m.ACTOR])
        runtime.inbound_calls.refuse(peer, record, NoSuchActor(what))

    def _refuse_call(self, peer: Peer, record: Record) -> None:
        """Refuse a call of a peer that has too many open calls or unread answers.

        An outbox never refuses an answer, so its size is limited by refusing calls.
        """
        runtime = self._runtime
        many = len(peer.open_calls) >= runtime.config.inbound_calls
        reason: BusyReason = "inbound_calls" if many else "unread"
        runtime.drop_counts.refuse(reason, peer=peer.name, actor=record[m.ACTOR])
        error = MailboxFull(_TOO_MANY if many else _UNREAD)
        runtime.inbound_calls.refuse(peer, record, error)

    def _on_fault(self, peer: Peer, record: Record) -> None:
        calls = self._runtime.calls
        pending = calls.pending.get(record[m.ANSWERS])
        where = {}
        if pending is not None:
            where = pending.where()
            if pending.peer is peer:
                # A large call may be refused after its first piece: drop the rest.
                peer.outbox.withdraw(pending.ticket)
        _, _, code, details, *beside = record
        error = from_fault(code, details, where, beside)
        calls.fail(record[m.ANSWERS], peer, error)

    def _on_cancel(self, peer: Peer, record: Record) -> None:
        self._runtime.inbound_calls.cancel(peer, record[m.ANSWERS])

    def _on_monitor(self, peer: Peer, record: Record) -> None:
        watcher = record[m.WATCHER] if len(record) > m.WATCHER else None
        if type(watcher) is not str or len(watcher) > MAX_ACTOR_NAME:
            watcher = None
        monitors = self._runtime.monitors
        monitors.watch(peer, record[m.MONITOR_ID], record[m.MONITORED], watcher)

    def _on_demonitor(self, peer: Peer, record: Record) -> None:
        self._runtime.monitors.unwatch(peer, record[m.MONITOR_ID])

    def _on_down(self, peer: Peer, record: Record) -> None:
        self._runtime.monitors.fire(peer, record[m.MONITOR_ID], record[m.REASON])

    def _on_choke(self, peer: Peer, record: Record) -> None:
        actor = record[m.ACTOR]
        if len(peer.choked) < MAX_CHOKED and len(actor) <= MAX_ACTOR_NAME:
            if actor in peer.choked:
                peer.progress[actor] = self._runtime.now()
            self._has_chokes = True
            peer.outbox.end_burst()
            peer.choked[actor] = (
                "raise" if record[m.POLICY : m.POLICY + 1] == ["raise"] else "wait"
            )

    def _on_unchoke(self, peer: Peer, record: Record) -> None:
        peer.unchoke(record[m.ACTOR])

    def _on_refused(self, peer: Peer, record: Record) -> None:
        actor, n = text_of(record[m.ACTOR], MAX_TEXT), record[m.COUNT]
        if n <= 0:
            return
        self.refused[peer.name] += n
        self.notify(Refused(peer.name, actor, n))
        due = self._refusals.due(peer.name, actor)
        if due is not None:
            fields = {"peer": peer.name, "actor": actor, "n": n, **due}
            log(logger, logging.WARNING, "refused", **fields)

    def _on_untaken(self, peer: Peer, record: Record) -> None:
        drop_counts, actor = self._runtime.drop_counts, record[m.ACTOR]
        drop_counts.drop("undecodable", peer=peer.name, actor=actor)

    def _on_crowded(self, peer: Peer, record: Record) -> None:
        """Count a large message that was dropped for lack of room to assemble it."""
        drop_counts = self._runtime.drop_counts
        if record[1] in m.ASKS:
            drop_counts.refuse("no_room", peer=peer.name, actor="")
        else:
            drop_counts.drop("no_room", peer=peer.name)
