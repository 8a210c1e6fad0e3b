"""Conversations: numbered records between two incarnations, across connections.

This module keeps the unacknowledged records, and settles both conversations in a
handshake. Either one resumes exactly where it was, or it closes and each of its records is
accounted for. `net/link.py` explains the model, and docs/internals/wire-protocol.md has the
rules in section 6.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from clusterkit.errors import ProtocolError
from clusterkit.wire.handshake import Resume
from clusterkit.wire.outbox import SENT_AFTER_RESTART, Outbox
from clusterkit.wire.outbox_entry import OutboxEntry, RawEntry
from clusterkit.wire.reassembly import Reassembly, Room

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.wire.burst import Burst
    from clusterkit.wire.handshake_messages import Proof, Welcome


MAX_FORMER: Final = 16
"""Number of former incarnations of a peer that are remembered."""


class FailedRecords:
    """The records that could not be carried over into a new session.

    Attributes:
        lost: Sent and not acknowledged. Whether they arrived will never be known.
        dropped: Not sent, and meaningless to the peer's new incarnation.
        too_large: Not sent, and larger than the peer accepts.
        peer_is_new: Whether the peer's conversation is a new one. Then nothing sent
            earlier will be answered.
    """

    __slots__ = ("dropped", "lost", "peer_is_new", "too_large")

    def __init__(
        self,
        lost: Iterable[OutboxEntry] = (),
        dropped: Iterable[OutboxEntry] = (),
        too_large: Iterable[OutboxEntry] = (),
        *,
        peer_is_new: bool = False,
    ) -> None:
        self.lost = [*lost]
        self.dropped = [*dropped]
        self.too_large = [*too_large]
        self.peer_is_new = peer_is_new

    def __repr__(self) -> str:
        lost, dropped = len(self.lost), len(self.dropped)
        return f"<FailedRecords lost={lost} dropped={dropped} new={self.peer_is_new}>"


class Outgoing:
    """The records sent to the peer: numbered, and kept until acknowledged.

    Attributes:
        id: A random u64, chosen by this side; 0 before the first agreement.
        sent: Number of the last record put into a frame.
        acked: Number of the last record that the peer has acknowledged.
        unacked_bytes: Encoded bytes sent and not acknowledged.
        resend: Batches to send again after a reconnect, and postponed ones.
    """

    __slots__ = (
        "_batches",
        "_written",
        "acked",
        "id",
        "resend",
        "sent",
        "unacked_bytes",
    )

    def __init__(self, conversation: int) -> None:
        self.id = conversation
        self.sent = 0
        self.acked = 0
        self.unacked_bytes = 0
        # One item per frame, not per record, as the peer acknowledges frames.
        self._batches: deque[tuple[list[RawEntry] | Burst, int]] = deque()
        self.resend: deque[list[RawEntry]] = deque()
        # Number of the last record written in this session. A higher ack is an error.
        self._written = 0

    def __repr__(self) -> str:
        return f"<Outgoing {self.id:x} sent={self.sent} acked={self.acked}>"

    @property
    def unacked(self) -> int:
        """Number of records sent and not acknowledged."""
        return self.sent - self.acked

    def number(self, entries: list[RawEntry] | Burst, size: int) -> None:
        """Number the `entries`, `size` bytes in all, and keep them."""
        self._batches.append((entries, size))
        self.sent += len(entries)
        self._written = self.sent
        self.unacked_bytes += size

    def postpone(self, entries: list[RawEntry], size: int) -> None:
        """Do as `number`, for entries that a later frame takes from `resend`."""
        written = self._written
        self.number(entries, size)
        self._written = written
        self.resend.append(entries)

    def ack(self, number: int) -> None:
        """Forget the records up to `number`, which the peer has acknowledged.

        Raises:
            ProtocolError: `number` is above what this session has sent, or below an
                earlier acknowledgement.
        """
        batches = self._batches
        if batches and number <= self._written:
            entries, size = batches[0]
            if number == self.acked + len(entries):  # usually exactly one frame
                batches.popleft()
                self.unacked_bytes -= size
                self.acked = number
                return
        self._forget(number, self._written)

    def resume(self, received: int) -> None:
        """Prepare to send the records after `received` again, in a new session.

        Raises:
            ProtocolError: `received` is above what was ever sent, or below what was
                acknowledged. Nothing has changed then.
        """
        self._forget(received, self.sent)
        self.resend = deque(list(entries) for entries, _ in self._batches)
        self._written = self.acked

    def _forget(self, number: int, limit: int) -> None:
        if not self.acked <= number <= limit:
            raise ProtocolError(
                f"record {number} acknowledged; expected {self.acked} to {limit}"
            )
        while self.acked < number:
            entries, size = self._batches.popleft()
            self.unacked_bytes -= size
            count = number - self.acked
            if count < len(entries):
                rest = list(entries)[count:]
                size = sum(len(entry[0]) for entry in rest)
                self._batches.appendleft((rest, size))
                self.unacked_bytes += size
            self.acked += min(count, len(entries))

    def next_resend(self) -> list[RawEntry]:
        """Return the next batch to send again; its records keep their numbers."""
        entries = self.resend.popleft()
        self._written += len(entries)
        return entries

    def unfinished(self) -> list[OutboxEntry]:
        """Return all records sent and not acknowledged, oldest first."""
        return [OutboxEntry(*entry) for batch, _ in self._batches for entry in batch]


class Conversations:
    """Both conversations with one peer, and the outbox.

    Attributes:
        incarnation: The peer's incarnation, 0 before it is known.
        former: Incarnations of the peer that others have followed, latest last.
        outgoing: The conversation that this side sends.
        incoming: Id of the peer's conversation that this side holds, 0 for none.
        received: Number of its last record that this side has accepted.
        assembly: Its unfinished large records.
        outbox: Records that have no number yet.

    Args:
        room: The memory that all peers share for unfinished large records.
    """

    __slots__ = (
        "_fresh",
        "assembly",
        "former",
        "incarnation",
        "incoming",
        "outbox",
        "outgoing",
        "received",
    )

    def __init__(self, room: Room | None = None) -> None:
        self.incarnation = 0
        self.former: deque[int] = deque(maxlen=MAX_FORMER)
        self.outgoing = Outgoing(0)
        self.incoming = 0
        self.received = 0
        self.assembly = Reassembly(room or Room())
        self.outbox = Outbox()
        self._fresh = 0

    def __repr__(self) -> str:
        return (
            f"<Conversations out={self.outgoing!r} in={self.incoming:x} "
            f"received={self.received}>"
        )

    def offer(self, fresh: int) -> Resume:
        """For the dialer: return what the Proof says about both conversations.

        Call it only when the old session can deliver nothing more, as `received` must
        be final.

        Args:
            fresh: A new random id, used if the peer does not hold our conversation.
        """
        self._fresh = fresh
        return Resume(
            mine=self.outgoing.id or fresh,
            fresh=fresh,
            other=self.incoming,
            received=self.received,
        )

    def accept(
        self, proof: Proof, incarnation: int, fresh: int
    ) -> tuple[Resume, FailedRecords]:
        """For the listener: settle both conversations with a verified Proof.

        Args:
            proof: The dialer's Proof.
            incarnation: The dialer's incarnation.
            fresh: A new random id, for a new conversation of ours if needed.

        Returns:
            What the Welcome says, and the records that were not carried over.

        Raises:
            ProtocolError: The Proof contradicts what this side has sent.
        """
        # A conversation belongs to one incarnation. A new one must not claim it.
        known = incarnation == self.incarnation
        resumes = known and proof.yours == self.outgoing.id != 0
        if resumes:  # may raise, so do it before any change
            self.outgoing.resume(proof.received)
        failed = FailedRecords()
        if not known:
            self._set_incarnation(incarnation, failed)
        if known and proof.mine == self.incoming != 0:
            held = proof.mine
        else:
            held = proof.fresh
            self._hold(held, failed)
        if not resumes:
            self._begin(fresh, failed)
        return Resume(mine=self.outgoing.id, other=held, received=self.received), failed

    def conclude(self, welcome: Welcome, incarnation: int) -> FailedRecords:
        """For the dialer: settle both conversations with the listener's Welcome.

        Returns:
            The records that were not carried over.

        Raises:
            ProtocolError: The Welcome does not match our Proof.
        """
        # Ids are random. So a listener that resumes both conversations is the process
        # that held them before, and has raised its incarnation since.
        ids = welcome.held, welcome.mine
        same = ids == (self.outgoing.id, self.incoming)
        known = incarnation == self.incarnation or same
        resumes = known and welcome.held == self.outgoing.id != 0
        if resumes:  # may raise, so do it before any change
            self.outgoing.resume(welcome.received)
        elif welcome.held != self._fresh or welcome.received != 0:
            raise ProtocolError(
                "the listener holds a conversation that was not offered"
            )
        if not known and welcome.mine == self.incoming:
            raise ProtocolError(
                "the listener resumes a conversation of an earlier incarnation"
            )
        failed = FailedRecords()
        if known:
            self.incarnation = incarnation
        else:
            self._set_incarnation(incarnation, failed)
        if not resumes:
            self._begin(self._fresh, failed)
        if welcome.mine != self.incoming:
            self._hold(welcome.mine, failed)
        return failed

    def lose(self) -> FailedRecords:
        """Give up both conversations; return everything sent and unsent."""
        failed = self.restart()
        failed.dropped = self.outbox.remove(bool)
        return failed

    def restart(self) -> FailedRecords:
        """Close both conversations; return everything sent. Unsent records stay."""
        failed = FailedRecords(peer_is_new=True)
        self._begin(0, failed)
        self.incoming = self.received = 0
        self.assembly.clear()
        return failed

    def _begin(self, conversation: int, failed: FailedRecords) -> None:
        failed.lost += self.outgoing.unfinished()
        self.outgoing = Outgoing(conversation)
        self.outbox.restart()

    def _hold(self, conversation: int, failed: FailedRecords) -> None:
        failed.peer_is_new = True
        self.incoming = conversation
        self.received = 0
        self.assembly.clear()

    def _set_incarnation(self, incarnation: int, failed: FailedRecords) -> None:
        """Set the peer's new incarnation; drop what the old one was waiting for."""
        if self.incarnation:
            failed.dropped += self.outbox.remove(
                lambda entry: entry[1] not in SENT_AFTER_RESTART
            )
            self.former.append(self.incarnation)
        self.incarnation = incarnation
