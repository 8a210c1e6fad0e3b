"""Backpressure: what happens to a sender when a mailbox is full.

The policy of the actor decides:

- `wait`: `cast` waits in line for room. Other nodes receive a Choke, so that their senders
  wait there and send nothing.
- `raise`: other nodes receive a Choke, too, but `cast` raises `MailboxFull` at once.
- `drop_oldest`: the oldest cast in the mailbox is dropped. No Choke is sent.

Calls never wait for room and are never dropped: a call that does not fit is answered
with `MailboxFull`. That happens at twice the *mark*. The mark is the size at which a mailbox
is full.

Casts that were on their way before the Choke have been accepted by their senders. So a
mailbox takes an *allowance* of them from each peer, whatever its mark. Only a peer that
ignores the Choke can exceed that, and has its casts refused.

The actor has an allowance, too, for casts to itself: a handler cannot wait for room, and an
error would crash it and lose the mailbox. Its tasks and concurrent handlers wait first, if
that can help. Other handlers that cannot wait have the same allowance. `room_waits` finds
those handlers, and says how long a sender waits.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.actors.classes.class_options import setting
from clusterkit.config import Config
from clusterkit.errors import MailboxFull
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.actors.server import GenServer
    from clusterkit.config import Policy
    from clusterkit.net.peer import Peer
    from clusterkit.runtime.process.overload.sender_line import Wait, WaitingCast
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.wire.messages import Record

_FULL: Final = "the mailbox is full"

MIN_ALLOWANCES: Final = 16
"""A mailbox accepts this many allowances in total, or one per peer if there are more peers.
Clients that come and go would otherwise fill the memory, each with an allowance of its
own."""


class Excess:
    """The casts that a peer has sent to a full mailbox.

    Args:
        conversation: The conversation in which the peer was sent a Choke.
    """

    __slots__ = ("bytes", "casts", "conversation")

    def __init__(self, conversation: int) -> None:
        self.conversation = conversation
        self.casts = self.bytes = 0

    def __repr__(self) -> str:
        return f"<Excess casts={self.casts} bytes={self.bytes}>"


class Backpressure:
    """Applies the policies of actors to their full mailboxes.

    Args:
        runtime: The node's.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        # At worst, two flow-control windows arrive before a Choke takes effect. A peer that
        # shuts down also sends its outbox. The peer's limits are not known here.
        configs = runtime.config, Config()
        self._casts = max(c.outbox_messages + 2 * c.window_records for c in configs)
        self._bytes = max(
            c.outbox_bytes + 2 * c.window_bytes + c.max_message for c in configs
        )

    def policy(self, server: GenServer) -> Policy:
        """Return the policy of an actor: its own, or the default of the node."""
        own: Policy | None = setting(server, "mailbox_policy")
        return own or self._runtime.config.mailbox_policy

    def accepts(self, process: Process, peer: Peer, record: Record, size: int) -> bool:
        """Return whether a full mailbox accepts one more message from a peer.

        If no room can be made, the peer receives a Choke, or with the policy
        `drop_oldest` a refusal.

        Args:
            process: The actor.
            peer: The sender.
            record: The message.
            size: Its size in bytes.
        """
        if self.make_room(process):
            return True
        policy, mailbox = self.policy(process.server), process.mailbox
        if policy == "drop_oldest":
            return False  # only calls are left, which are never dropped
        excess = self.choke(mailbox.chokes(), peer, process.name, policy)
        self.watch(process)
        if record[m.KIND] in m.ASKS:
            return not mailbox.overfull
        beyond = mailbox.beyond, mailbox.bytes - mailbox.max_bytes
        return self.allows(excess, size, beyond)

    def watch(self, process: Process) -> None:
        """Report an actor's progress to its waiting senders, if its policy is `wait`."""
        if self.policy(process.server) == "wait":
            self._runtime.room_waits.watch(process)

    def choke(
        self, choked: dict[Peer, Excess], peer: Peer, actor: str, policy: Policy
    ) -> Excess:
        """Send a peer a Choke unless it is in `choked`; return its entry there."""
        excess, conversation = choked.get(peer), peer.conversations.outgoing.id
        if excess is None or excess.conversation != conversation:
            excess = choked[peer] = Excess(conversation)
            extra = [policy] if policy == "raise" else []
            self._runtime.post_control(peer, [m.CHOKE, actor, *extra])
        return excess

    def allows(self, excess: Excess, size: int, beyond: tuple[int, int]) -> bool:
        """Count a cast of a choked peer; return whether it is within the allowance.

        Args:
            excess: What the peer has sent before.
            size: Bytes of the cast.
            beyond: Messages and bytes of all peers that wait beyond the mark.
        """
        kernel = self._runtime.kernel
        peers = max(MIN_ALLOWANCES, len(kernel.peers) + len(kernel.clients))
        if (
            max(excess.casts, beyond[0] / peers) >= self._casts
            or max(excess.bytes, beyond[1] / peers) >= self._bytes
        ):
            return False
        excess.casts += 1
        excess.bytes += size
        return True

    def make_room(self, process: Process) -> bool:
        """Return whether a mailbox has room for a message that does not wait in line.

        If the mailbox is full, this drops what it may: calls whose callers have given up
        go first, then casts, if the policy is to drop them.
        """
        if not process.mailbox.is_contended:
            return True
        if process.mailbox.full:
            process.make_room()
        if self.policy(process.server) == "drop_oldest":
            return self._drop_oldest(process)
        return self._runtime.room_waits.shares_room(process)

    def require_room(self, process: Process, event: str) -> None:
        """Make room for a message from this node that cannot wait.

        Raises:
            MailboxFull: There is none.
        """
        if not self.make_room(process):
            raise self.full(self._runtime.name, process.name, event)

    def admit_cast(self, process: Process, envelope: WaitingCast) -> Wait | None:
        """Return what a cast from this node has to wait for; None if it may be queued.

        Raises:
            MailboxFull: There is no room, and the cast cannot wait for it.
        """
        runtime, mailbox = self._runtime, process.mailbox
        waits = runtime.room_waits
        is_handler = process.is_in_handler() or process.waits_for(runtime.thread.task())
        may_wait = self.policy(process.server) == "wait" and not is_handler
        is_admitted = envelope.is_admitted and envelope.may_wait
        if not (may_wait and envelope.may_wait):
            if self.make_room(process) or is_admitted:
                return None
            if self._allows_own(process, is_handler=is_handler):
                return None
            raise self.full(runtime.name, process.name, envelope.event)
        if is_admitted:
            return None
        if not mailbox.full or process.make_room():
            if not waits.is_behind(envelope, mailbox):
                return None
            waits.offer_room(process)
        if self._cannot_wait(process) or (
            not mailbox.can_drain and self._allows_own(process)
        ):
            return None
        wait = partial(self._wait_for_room, process, envelope)
        return waits.line_up(envelope, mailbox, wait)

    def _cannot_wait(self, process: Process) -> bool:
        waits = self._runtime.room_waits
        return waits.cannot_wait(waits.name_of(process)) and self._has_allowance(
            process
        )

    def _allows_own(self, process: Process, *, is_handler: bool = False) -> bool:
        """Return whether the sender is the actor itself, and within its allowance."""
        is_own = is_handler or process.owns(self._runtime.thread.task())
        return is_own and self._has_allowance(process)

    def _has_allowance(self, process: Process) -> bool:
        mailbox = process.mailbox
        of_peers = sum(excess.casts for excess in (mailbox.choked or {}).values())
        return mailbox.beyond - of_peers < self._casts

    async def _wait_for_room(self, process: Process, envelope: WaitingCast) -> None:
        """Wait until another try of a cast from this node is worthwhile.

        Raises:
            MailboxFull: The actor has made no progress for `busy_wait`.
        """
        runtime, mailbox = self._runtime, process.mailbox
        waits, line = runtime.room_waits, envelope.line
        is_gone = runtime.registry.get(process.name) is not process
        if line is None or is_gone or self._cannot_wait(process):
            return
        if line.first is envelope and (envelope.is_admitted or not mailbox.full):
            return
        target, progress = waits.name_of(process), waits.watch(process)
        has_time = await waits.for_room(
            envelope, target, progress, mailbox.wait_for_room
        )
        if has_time or (line.first is envelope and not mailbox.full):
            return
        if not self._allows_own(process):
            raise self.full(runtime.name, process.name, envelope.event)
        envelope.is_admitted = True

    def full(self, node: str, actor: str, event: str) -> MailboxFull:
        """Count a message refused by a full mailbox; return the error to raise."""
        self._runtime.drop_counts.refuse("mailbox_full", peer=node, actor=actor)
        to = actor if node == self._runtime.name else f"{actor}@{node}"
        return MailboxFull(_FULL, to=to, event=event)

    def refuse(self, process: Process, peer: Peer, record: Record) -> None:
        """Refuse a peer's message: answer a call, count a cast.

        The peer receives the number of its refused casts after `refused_interval`.
        """
        runtime, actor = self._runtime, process.name
        if record[m.KIND] in m.ASKS:
            runtime.drop_counts.refuse("mailbox_full", peer=peer.name, actor=actor)
            runtime.inbound_calls.refuse(peer, record, MailboxFull(_FULL))
            return
        process.dropped += 1
        runtime.drop_counts.drop("mailbox_full", peer=peer.name, actor=actor)
        if process.mailbox.refused is None:
            process.mailbox.refused = {}
        refused = process.mailbox.refused
        if peer not in refused:
            runtime.spawn(self._report_refused, actor, refused, peer)
        refused[peer] = refused.get(peer, 0) + 1

    async def _report_refused(
        self, actor: str, refused: dict[Peer, int], peer: Peer
    ) -> None:
        await trio.sleep(self._runtime.config.refused_interval)
        self._runtime.post_control(peer, [m.REFUSED, actor, refused.pop(peer)])

    def _drop_oldest(self, process: Process) -> bool:
        """Drop the oldest casts until there is room; return whether there is."""
        mailbox, drop_counts = process.mailbox, self._runtime.drop_counts
        while mailbox.full:
            item = mailbox.drop_oldest_cast()
            if item is None:
                return False
            process.dropped += 1
            drop_counts.drop("mailbox_oldest", peer=item[1].name, actor=process.name)
        return True
