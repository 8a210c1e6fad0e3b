"""Casts from peers that find no actor because this node restarts.

A node that ends returns them to their senders, which hold them for its next run. So
each actor can receive until its own end. The next run keeps the casts that arrive before
the program has started their actors.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.metadata import Metadata
from clusterkit.errors import EncodeError, MessageTooLarge
from clusterkit.names import MAX_ACTOR_NAME
from clusterkit.runtime.local_peer import LocalPeer
from clusterkit.runtime.process.backpressure import Excess
from clusterkit.wire import messages as m
from clusterkit.wire.peer_ending import ALL, LEAVE, is_named_actor

if TYPE_CHECKING:
    from collections.abc import Collection

    from clusterkit.net.peer import Peer
    from clusterkit.runtime.process.mailbox import Item
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.wire.messages import Record
    from clusterkit.wire.resume import Outgoing

START_TIME: Final = 30.0
"""Seconds after a restart for which casts wait for the start of their actors."""

PIECE: Final = 32 * 1024
"""Most bytes of a returned cast per record, since the control lane has no fragments."""


class RestartCasts:
    """Keeps casts at the start of a node, and returns them at its end."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._is_keeping = self._is_returning = False
        self._kept: dict[str, list[Item]] = {}
        self._excess: dict[Peer, Excess] = {}
        self._total = 0, 0  # casts and bytes of all peers
        self._leaves: Collection[str] | None = None  # None until all actors have ended
        # The conversation in which each peer was told of that, and the record's number.
        self._announced: dict[Peer, tuple[Outgoing, int]] = {}

    def take(self, peer: Peer, record: Record, size: int) -> bool:
        """Keep or return a cast that has no actor; False if it has to be dropped."""
        runtime, actor = self._runtime, record[m.ACTOR]
        if not self._is_keeping:
            return not self._knows_end(peer) and self._return(peer, record)
        if not is_named_actor(actor) or runtime.registry.had(actor):
            return False
        excess = self._excess.setdefault(peer, Excess(0))
        if not runtime.backpressure.allows(excess, size, self._total):
            return False
        self._total = self._total[0] + 1, self._total[1] + size
        self._kept.setdefault(actor, []).append((record, peer, size, inf))
        return True

    async def keep(self) -> None:
        """Keep the casts for actors that have not started yet, for `START_TIME`."""
        self._is_keeping = True
        await trio.sleep(START_TIME)
        self._stop_keeping()

    def deliver_to(self, process: Process) -> None:
        """Give a new actor the casts that were kept for it."""
        for item in self._kept.pop(process.name, ()):
            process.mailbox.put(item)

    def _stop_keeping(self) -> None:
        kept, self._kept, self._excess, self._is_keeping = self._kept, {}, {}, False
        for items in kept.values():
            for record, peer, *_ in items:
                if not self._return(peer, record):
                    self._runtime.inbound.drop_unknown(record, peer.name)

    def begin_returning(self) -> None:
        """Return casts from now on, since the node stops its actors."""
        self._is_returning = True
        self._stop_keeping()

    def return_queued(self, process: Process) -> None:
        """Return the casts that still wait for an actor, if the node has stopped it."""
        if not self._is_returning or process.stop_request is None:
            return
        if process.ended:
            process.ended = self._return_all(process.ended)
        for item in self._return_all(process.mailbox.take_from_oldest_cast()):
            process.mailbox.put(item)

    def finish(self, leaves: Collection[str]) -> None:
        """Return the casts of actors that were cut off; tell all peers to send no more.

        Args:
            leaves: The members whose ring this node is about to leave.
        """
        runtime, self._leaves = self._runtime, leaves
        for process in runtime.registry:
            if is_named_actor(process.name):
                process.request_stop()
                self.return_queued(process)
                runtime.drop_counts.drop_waiting(process)
                runtime.registry.release(process)  # later casts must not overtake those
        for peer in runtime.kernel.all_peers():
            self.announce_end(peer)

    def announce_end(self, peer: Peer) -> None:
        """Tell a connected peer that all actors have ended, if they have.

        The link's drain waits for the acknowledgement, and no cast follows that. A
        client that is paused would only delay the drain.
        """
        if self._leaves is None or peer.connection is None:
            return
        silence = self._runtime.now() - peer.connection.session.last_received
        if peer.role == "member" or silence < self._runtime.config.dead_after:
            policy = [LEAVE] if peer.name in self._leaves else []
            self._runtime.post_control(peer, [m.CHOKE, ALL, *policy])
            outgoing = peer.conversations.outgoing
            self._announced[peer] = outgoing, outgoing.sent + len(peer.outbox.control)

    def _knows_end(self, peer: Peer) -> bool:
        """Return whether a peer has acknowledged that all actors have ended.

        One of release 0.3.0 casts on. Returning those casts would keep its link from
        draining, and it would lose all casts until the shutdown's time is over.
        """
        if peer not in self._announced:
            return False
        outgoing, number = self._announced[peer]
        return outgoing.acked >= number

    def _return_all(self, items: list[Item]) -> list[Item]:
        """Send the casts among the items back; return the items that are left."""
        return [
            item
            for item in items
            if item[0][m.KIND] != m.CAST or not self._return(item[1], item[0])
        ]

    def _return(self, peer: Any, record: Record) -> bool:
        """Send a cast back to its sender; return whether that is possible."""
        runtime, actor = self._runtime, record[m.ACTOR]
        if not self._is_returning or not is_named_actor(actor):
            return False
        if isinstance(peer, LocalPeer) or peer.gone or len(actor) > MAX_ACTOR_NAME:
            return False
        if peer.connection is None and peer.name in runtime.absent:
            return False
        plain = [dict(f) if isinstance(f, Metadata) else f for f in record]
        try:
            data = bytes(runtime.encode(plain, peer.max_message))
        except (EncodeError, MessageTooLarge):  # the caller counts it as dropped
            return False
        step = min(PIECE, peer.max_message // 2)
        for start in range(0, len(data), step):
            is_last = start + step >= len(data)
            piece = [m.REFUSED, actor, int(is_last), data[start : start + step]]
            about = actor if is_last else None
            peer.outbox.append_control(runtime.encode(piece), m.REFUSED, about)
        peer.wake()
        return True
