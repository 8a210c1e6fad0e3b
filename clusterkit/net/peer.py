"""`Peer`: the state that this process keeps for one remote process.

There are two kinds. A `Link` leads to another node and reconnects when its connection
breaks. A `ClientPeer` is a connected tool such as `cluster-cli`, and ends with its
connection. The actor layer uses both alike: it queues a record with `post`, then calls
`flush` or `wake`.
"""

from __future__ import annotations

from enum import Enum, auto
from math import inf
from typing import TYPE_CHECKING, Any, ClassVar, Final, Protocol

import trio

from clusterkit.errors import OutboxFull
from clusterkit.frozen import frozen
from clusterkit.values.packed.headers import pack
from clusterkit.wire import keyless_records
from clusterkit.wire.bulk import MAX_WHOLE
from clusterkit.wire.messages import ASKS, CALL, CAST, DOWN, REFUSED, RESUME, UNCHOKE
from clusterkit.wire.outbox import CONTROL
from clusterkit.wire.outbox_entry import OutboxEntry
from clusterkit.wire.peer_ending import ALL, PeerEnding
from clusterkit.wire.resume import Conversations, FailedRecords
from clusterkit.wire.stream_flow_control import WindowExcess

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable

    from clusterkit.config import Config, Policy
    from clusterkit.events import Event
    from clusterkit.net.connection import Connection
    from clusterkit.wire.burst import BurstWriter
    from clusterkit.wire.handshake_messages import Role
    from clusterkit.wire.messages import Record
    from clusterkit.wire.outbox_entry import RawEntry
    from clusterkit.wire.reassembly import Room


UNSENT_BYTES: Final = 64 * 1024
UNSENT_MESSAGES: Final = 2048
"""While a link is up, senders of casts wait if more than this is unsent. So little
has to be held when a Choke arrives."""


UNSENT_BULK: Final = 1024 * 1024
"""Unsent bytes in the bulk lane above which senders of casts wait while a link is up.
The lane carries large casts, and smaller ones that must stay in order behind them."""


GATHER: Final = 32
"""Queued messages after which a frame is written, although the task will queue more. In
a burst the peer then handles the first messages while this node makes the next ones.
With one frame for all, each node would wait for the other."""


REFUSALS: Final = 10
"""Refused calls whose answers may wait for a peer, as a multiple of the calls it may
have open. More can only wait if the peer does not read, and then it is disconnected."""


RETURNED_SHARE: Final = 4
"""Multiple of its limits up to which an outbox takes casts back, beside the room for held
casts. They were accepted already, and a mailbox can hold more of them than an outbox."""


class SendLimit(Enum):
    """The limits on unsent messages. A sender waits when it has reached one of them."""

    SMALL_LANE = auto()
    """The limit of the lane for small messages, while the peer is connected."""
    BULK_LANE = auto()
    """The limit of the lane for large messages, while the peer is connected."""
    OUTBOX = auto()
    """The limits of the whole outbox: `outbox_bytes` and `outbox_messages`."""


class MailboxProgress:
    """What is known of an actor whose mailbox is full.

    Attributes:
        at: When it was last seen to take messages, or to wait for room itself.
        awaited: The actors that it waits for, as `actor@node`.
    """

    __slots__ = ("at", "awaited")

    def __init__(self) -> None:
        self.at = -inf
        self.awaited: list[str] = []


class Observer(Protocol):
    """Receives records and events from the kernel; implemented by the actor layer."""

    def deliver(self, peer: Peer, records: list[Record], size: int) -> None:
        """Handle received records; never raise.

        They count as received, so the peer will not send them again.

        Args:
            peer: The sender.
            records: The records of one frame, decoded.
            size: The frame's size in bytes.
        """
        ...

    def records_failed(self, peer: Peer, failed: FailedRecords) -> None:
        """Report records that will not arrive, or not be answered."""
        ...

    def peer_down(self, peer: Peer, reason: str) -> None:
        """Handle that a peer is down or gone.

        Args:
            peer: It has had no session for `down_after`, or was dropped for good.
            reason: Why.
        """
        ...

    def is_needed_by(self, peer: Peer) -> bool:
        """Return whether the peer waits for an answer or monitors an actor here."""
        ...

    def peer_left(self, peer: Peer) -> None:
        """Handle the peer's Bye: it no longer waits for answers."""
        ...

    def notify(self, event: Event) -> None:
        """Publish an event."""
        ...


@frozen(kw_only=True)
class LinkStatistics:
    """A snapshot of one link.

    Attributes:
        peer: The peer's name.
        address: Where the peer is dialled; None if it has only dialled this node.
        state: `connecting`, `up`, `down` (for longer than `down_after`) or `given_up`.
        outbox: Messages that wait to be sent.
        outbox_bytes: Their encoded size.
        unacked: Messages that were sent and not acknowledged yet.
        unacked_bytes: Their encoded size.
        dropped: Casts that the policy `drop_oldest` has dropped.
        reconnects: How many sessions followed the first.
        last_seen: Seconds since the last byte from the peer; None while it is not
            connected.
        round_trip: Seconds that a Ping and its answer last took, with their wait in
            sockets and event loops. It is measured about every five seconds or more
            often; None before that, and while the peer is not connected.
        sent_bytes: Bytes sent in all sessions, without handshakes and what TLS adds.
        received_bytes: Bytes received, likewise.
        sent_messages: Messages sent in all sessions, with replies and gossip. A large
            message counts once for each of its pieces.
        received_messages: Messages received, likewise.
    """

    peer: str
    address: str | None
    state: str
    outbox: int
    outbox_bytes: int
    unacked: int
    unacked_bytes: int
    dropped: int
    reconnects: int
    last_seen: float | None
    round_trip: float | None = None
    sent_bytes: int = 0
    received_bytes: int = 0
    sent_messages: int = 0
    received_messages: int = 0


class Peer:
    """The common part of `Link` and `ClientPeer`.

    Args:
        assembly: Memory that all peers share for incomplete large messages.

    Attributes:
        name: The peer's name.
        role: `member` or `client`.
        conversations: The conversations in both directions, and the outbox.
        connection: The current connection, None without one.
        cookie: The cookie with which the latest connection was opened.
        offers_resume: Whether this end keeps the conversations when that connection breaks.
        resumes: Whether both ends do. Two members always do.
        gone: Whether the peer was dropped for good. Nothing is sent any more, and there
            may be a new object for the same node.
        choked: Actors at the peer whose mailboxes are full, and their policy: `wait` or
            `raise`. Casts to them are held in the outbox.
        ending: Which actors of the peer have ended in its shutdown; None if none has.
            Casts to them are held, too, but their senders do not wait.
        on_exit: `stay` or `leave`, once the peer has said that all its actors have ended.
        holds_casts: Whether this node has returned casts to the peer.
        progress: What the repeated Chokes of the actors in `choked` have said.
        max_message: Largest message that the peer accepts, in bytes.
        row_limit: The same if the peer is known to take rows (`values/packed/keyless.py`); else 0.
        open_calls: Unanswered calls from the peer, by id. Compare their records by
            identity, because a restarted peer may use an id again.
        dependents: How many calls, streams and monitors here wait for the peer.
        standing: How many of these are streams and monitors.
        served_streams: How many of `open_calls` are streams whose handlers run.
        window_excess: Counts the bytes of the peer's streams beyond their windows.
        fast_path_bytes: Unsent bytes from which on a cast may have to wait.
        fast_path_messages: Unsent messages from which on a cast may have to wait.
        max_waiting: Unsent messages above which the peer cannot be reading. Senders
            here are stopped earlier, and the peer's open calls lead to fewer answers.
    """

    # Without slots a `Link` has over 30 attributes, and Python then reads them slowly.
    __slots__ = (
        "_config",
        "_room_waiters",
        "_usual_fast_path_bytes",
        "_waiting",
        "choked",
        "connection",
        "conversations",
        "cookie",
        "dependents",
        "ending",
        "fast_path_bytes",
        "fast_path_messages",
        "gone",
        "holds_casts",
        "max_message",
        "max_waiting",
        "name",
        "offers_resume",
        "on_exit",
        "open_calls",
        "outbox",
        "progress",
        "resumes",
        "row_limit",
        "served_streams",
        "standing",
        "window_excess",
    )

    role: ClassVar[Role] = "member"

    def __init__(self, name: str, config: Config, assembly: Room | None = None) -> None:
        self.name = name
        self.conversations = Conversations(assembly)
        self.outbox = self.conversations.outbox
        self.connection: Connection | None = None
        self.cookie = b""
        self.offers_resume = self.resumes = self.gone = False
        self.choked: dict[str, Policy] = {}
        self.ending: PeerEnding | None = None
        self.on_exit: str | None = None
        self.holds_casts = False
        self.progress: dict[str, MailboxProgress] = {}
        self.max_message = self.outbox.most_under_way = config.max_message
        self.row_limit = 0
        self.open_calls: dict[int, Record] = {}
        self.dependents = self.standing = self.served_streams = 0
        self.window_excess = WindowExcess()
        self.max_waiting = 2 * config.outbox_messages + REFUSALS * config.inbound_calls
        self._config = config
        self._usual_fast_path_bytes = min(UNSENT_BYTES, config.outbox_bytes)
        self.fast_path_bytes = self._usual_fast_path_bytes
        self.fast_path_messages = min(UNSENT_MESSAGES, config.outbox_messages)
        self._waiting = trio.lowlevel.ParkingLot()
        self._room_waiters: dict[SendLimit, trio.lowlevel.ParkingLot] = {}

    def __repr__(self) -> str:
        state = "up" if self.connection else "down"
        return f"<{type(self).__name__} {self.name} {state} {self.outbox!r}>"

    def post(
        self, data: bytes, kind: int, about: int | str | None, flow: Hashable = None
    ) -> int:
        """Queue an encoded record; `flush` or `wake` sends it.

        Args:
            data: The record.
            kind: The kind of record, which decides its lane.
            about: See `OutboxEntry`.
            flow: Key of the records that it must stay in order with; see
                `Outbox.append`.

        Returns:
            The ticket with which the record can be withdrawn; 0 if it cannot.
        """
        if kind in CONTROL:
            self.outbox.append_control(data, kind)
            return 0
        if self.choked and self._must_hold(kind, str(about)):
            self.outbox.hold(OutboxEntry(data, kind, about))
            return 0
        return self.outbox.append(data, kind, about, flow)

    def post_call(self, data: bytes, call_id: int, actor: str) -> int:
        """Queue an encoded call, which depends on the peer from now on; return its ticket."""
        outbox = self.outbox
        ticket = outbox.append(data, CALL, call_id, actor)
        self.dependents += 1
        waiting = len(outbox.queue)
        if waiting >= GATHER or self.dependents - self.standing == 1:
            self.flush()  # enough for a frame, or the only call
        elif waiting <= 1:
            self.wake()
        return ticket

    def offer_resume(self) -> None:
        """Tell the peer that this end keeps the conversations when the connection breaks."""
        if not self.offers_resume:
            self.offers_resume = True
            self.post(pack((UNCHOKE, RESUME)), UNCHOKE, None)
            self.wake()

    def accept_resume(self) -> None:
        """Note the peer's offer, and answer it with an offer of this end."""
        self.resumes = True
        self.offer_resume()

    def count_standing(self, change: int) -> None:
        """Count a stream or monitor that begins (1) or ends (-1)."""
        self.dependents += change
        self.standing += change

    def _must_hold(self, kind: int, actor: str) -> bool:
        if kind == CAST:
            return self.has_ended(actor) or self.choke_on(actor) is not None
        return kind == DOWN and actor in self.outbox.held

    def note_progress(self, actor: str, now: float, fields: list[Any]) -> None:
        """Note a repeated Choke, given its fields after the policy."""
        progress = self.progress.setdefault(actor, MailboxProgress())
        awaited = fields[0] if fields and type(fields[0]) is list else []
        progress.at = now
        progress.awaited = [name for name in awaited if type(name) is str]
        if progress.awaited:
            self.wake_senders()  # one of them may close a cycle

    def unchoke(self, actor: str, now: float) -> None:
        """Note an Unchoke, and send the casts that have waited for it."""
        self.choked.pop(actor, None)
        if (progress := self.progress.pop(actor, None)) is not None:
            progress.at = now  # for a sender that the next Choke stops again
        for name in list(self.outbox.held) if actor.endswith("/") else [actor]:
            if name in self.outbox.held and not self._must_hold(CAST, name):
                self.outbox.release(name)
                self.wake()
        self.wake_senders()

    def choke_on(self, actor: str) -> Policy | None:
        """Return the policy of the Choke that stops casts to an actor, if there is one."""
        if self.has_ended(actor):
            return None
        kind, slash, _ = actor.partition("/")
        return self.choked.get(actor) or self.choked.get(kind + slash)

    def has_ended(self, actor: str) -> bool:
        """Return whether an actor has ended in the peer's shutdown."""
        return self.ending is not None and self.ending.has_ended(actor)

    def note_ending(self) -> PeerEnding:
        """Return `ending`, to add to it. `hold_casts` has to follow."""
        if self.ending is None:
            self.ending = PeerEnding()
            self.choked[ALL] = "wait"  # keeps senders off the shortcuts
            self.outbox.end_burst()
        self.wake_senders()
        return self.ending

    def take_back(self, actor: str, piece: bytes, *, is_last: bool) -> bool:
        """Hold a cast that the peer returns, ahead of the unsent ones.

        Returns:
            False if the cast is lost, because it is too large or there is no room.
        """
        ending, outbox = self.note_ending(), self.outbox
        if len(ending.pieces) <= self.max_message:
            ending.pieces += piece
        if not is_last:
            return True
        data, ending.pieces = bytes(ending.pieces), bytearray()
        if len(data) > self.max_message or self._share_used() >= RETURNED_SHARE:
            return False
        outbox.hold(OutboxEntry(data, CAST, actor), index=ending.returned[actor])
        ending.returned[actor] += 1
        return True

    def forget_chokes(self) -> None:
        """Queue all held casts, since the run or conversation that stopped them is over."""
        self.ending = None
        self.choked.clear()
        self.progress.clear()
        self.release_held()
        self.wake_senders()

    def refuses_calls(self, actor: str) -> bool:
        """Return whether an actor is full, or a call would overtake casts held for it."""
        return actor in self.choked or actor in self.outbox.held

    def hold_casts(self, callee: Callable[[Any], str | None]) -> list[OutboxEntry]:
        """Hold the unsent casts of choked actors, and the Downs that follow them.

        Args:
            callee: Returns the actor of the call or stream with an id.

        Returns:
            The calls and streams that followed them. They are removed.
        """
        stopped: set[str] = set()

        def is_stopped(entry: RawEntry) -> bool:
            _, kind, about = entry
            if (
                kind == CAST
                and about not in stopped
                and self._must_hold(CAST, str(about))
            ):
                stopped.add(str(about))
            if kind in ASKS:
                return callee(about) in stopped
            return kind in (CAST, DOWN) and about in stopped

        removed = self.outbox.remove_from_lanes(is_stopped)
        returned: dict[str, int] = {} if self.ending is None else self.ending.returned
        # What is held already was queued later, unless it has come back.
        for entry in reversed(removed):
            if entry.kind not in ASKS:
                self.outbox.hold(entry, index=returned.get(str(entry.about), 0))
        return [entry for entry in removed if entry.kind in ASKS]

    def release_held(self) -> None:
        """Queue the held casts of all actors that have not ended, choked or not."""
        for actor in list(self.outbox.held):
            if not self.has_ended(actor):
                self.outbox.release(actor)

    def begin_burst(self, burst: BurstWriter) -> bool:
        """Try to make a burst of the queued casts, within the limits of the fast path."""
        max_bytes = min(self.fast_path_bytes, self.max_message, MAX_WHOLE)
        return self.outbox.begin_burst(burst, self.fast_path_messages, max_bytes)

    def set_message_limit(self, theirs: int, *, reads_rows: bool) -> None:
        """Note the largest message that the peer accepts.

        Args:
            theirs: The peer's limit in bytes.
            reads_rows: Whether it has said that it reads rows.
        """
        self.max_message = min(self._config.max_message, theirs)
        self.outbox.most_under_way = self.max_message
        takes_rows = reads_rows and self.max_message >= keyless_records.MIN_LIMIT
        self.row_limit = self.max_message if takes_rows else 0

    def wake(self) -> None:
        """Send queued messages soon, together with others that are queued meanwhile."""
        if self.connection is not None:
            self.connection.wake()

    def flush(self) -> None:
        """Send queued messages now, from this task, if the connection is idle."""
        if self.connection is not None:
            self.connection.flush()

    @property
    def full(self) -> bool:
        """Whether the outbox has reached one of its limits."""
        return self._share_used() >= 1

    def _share_used(self) -> float:
        """Return how full the outbox is, where 1 is its limit.

        Held casts have as much room again, so that those for one actor stop no others.
        """
        outbox, config = self.outbox, self._config
        most, most_bytes = config.outbox_messages, config.outbox_bytes
        return max(
            (len(outbox) - min(outbox.held_count, most)) / most,
            (outbox.size - min(outbox.held_bytes, most_bytes)) / most_bytes,
        )

    def reached_limit(self, flow: str, *, large: bool) -> SendLimit | None:
        """Return the limit of a lane that a sender has reached, and must wait for.

        Args:
            flow: The actor that the message is for.
            large: Whether the message is sent in pieces.

        Returns:
            `SendLimit.SMALL_LANE` or `SendLimit.BULK_LANE`; None if there is room, or
            no connection.
        """
        outbox, bulk = self.outbox, self.outbox.bulk
        if self.connection is None:
            return None
        if large or (bulk is not None and bulk.holds(flow)):
            return SendLimit.BULK_LANE if outbox.bulk_bytes > UNSENT_BULK else None
        many = outbox.small_bytes > UNSENT_BYTES or outbox.line_length > UNSENT_MESSAGES
        return SendLimit.SMALL_LANE if many else None

    @property
    def has_fast_path(self) -> bool:
        """Whether a small message can be queued without any further check."""
        outbox = self.outbox
        if self.choked or outbox.bulk is not None:
            return False
        if (burst := outbox.burst) is None:
            size, count = outbox.bytes, len(outbox.queue)
        else:
            size, count = burst.size, len(burst)
        return size < self.fast_path_bytes and count < self.fast_path_messages

    @property
    def has_stopped_reading(self) -> bool:
        """Whether so many messages wait that the peer cannot be reading."""
        return self.outbox.small_count > self.max_waiting

    def cut_off(self, reason: str) -> None:
        """Disconnect a peer that misbehaves."""
        if self.connection is not None:
            self.connection.detach(reason)

    def make_room(self, *, wait: bool, dropped: Callable[[OutboxEntry], None]) -> bool:
        """Apply the outbox's policy to a new message when the outbox is full.

        Args:
            wait: Whether the sender can wait.
            dropped: Called with each cast that is dropped to make room.

        Returns:
            True if there is room now, False if the sender has to wait.

        Raises:
            OutboxFull: There is no room, and the policy or the sender does not allow to
                wait.
        """
        policy = self._config.outbox_policy
        if policy == "drop_oldest":
            while self.full and (entry := self.outbox.drop_oldest_cast()) is not None:
                dropped(entry)
            if not self.full:
                return True
        if policy == "wait" and wait:
            return False
        count, size = len(self.outbox), self.outbox.size
        raise OutboxFull(f"{count} messages ({size} bytes) wait for {self.name}")

    async def wait_for_room(self, limit: SendLimit) -> None:
        """Wait until there is room, or the connection or a choke has changed.

        "Room" means that at most half of the limit is used. The caller must check the
        peer again after this.

        Args:
            limit: The limit that the sender has reached.
        """
        self.outbox.on_room = self._check_room
        await self._room_waiters.setdefault(limit, trio.lowlevel.ParkingLot()).park()

    def _check_room(self) -> None:
        for limit in [limit for limit in self._room_waiters if self._has_room(limit)]:
            self._room_waiters.pop(limit).unpark_all()
        if not self._room_waiters:
            self.outbox.on_room = None

    def _has_room(self, limit: SendLimit) -> bool:
        """Return whether at most half of a limit is used."""
        outbox = self.outbox
        if limit is SendLimit.BULK_LANE:
            return 2 * outbox.bulk_bytes <= UNSENT_BULK
        if limit is SendLimit.SMALL_LANE:
            return (
                2 * outbox.small_bytes <= UNSENT_BYTES
                and 2 * outbox.line_length <= UNSENT_MESSAGES
            )
        return 2 * self._share_used() <= 1

    async def wait_for_change(self) -> None:
        """Wait until the connection or a choke has changed."""
        await self._waiting.park()

    def wake_senders(self) -> None:
        """Wake all tasks that wait in `wait_for_room` or `wait_for_change`."""
        self.outbox.on_room = None
        lots, self._room_waiters = self._room_waiters, {}
        for lot in (self._waiting, *lots.values()):
            lot.unpark_all()

    def handle_failed(self, failed: FailedRecords, observer: Observer) -> None:
        """Process the result of `Conversations.accept`, `conclude` or `lose`.

        Args:
            failed: What did not survive the change of a conversation.
            observer: Is informed if there is anything to report.
        """
        if failed.peer_is_new:
            self.forget_chokes()
        if failed.peer_is_new or failed.lost or failed.dropped or failed.too_large:
            observer.records_failed(self, failed)
        if failed.peer_is_new:
            self.on_exit, self.holds_casts = None, False


def count_casts(failed: FailedRecords) -> dict[str, int]:
    """Return how many casts were lost, by actor.

    Casts between the nodes' internal actors, whose names begin with `_`, are not
    counted, since gossip repeats its content.
    """
    counts: dict[str, int] = {}
    for entry in [*failed.lost, *failed.dropped, *failed.too_large]:
        actor = str(entry.about)
        is_returned = entry.kind == REFUSED and entry.about is not None
        if (entry.kind == CAST or is_returned) and not actor.startswith("_"):
            counts[actor] = counts.get(actor, 0) + 1
    return counts
