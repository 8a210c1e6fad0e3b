"""Casts of peers that wait outside of a mailbox, while a node starts or ends."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

import trio

from clusterkit.runtime.process.overload.backpressure import Excess
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.net.peer import Peer
    from clusterkit.runtime.process.mailbox import Item
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.wire.messages import Record


class HeldCasts:
    """Holds casts, and chokes a peer that has sent a flow-control window of them.

    Attributes:
        items: The casts by actor, oldest first.
        choked: The senders that have to wait, by actor.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.items: dict[str, list[Item]] = {}
        self._excess: dict[Peer, Excess] = {}
        self._shares: dict[tuple[str, Peer], tuple[int, int]] = {}  # of `_excess`
        self.choked: dict[str, dict[Peer, Excess]] = {}
        self._total = 0, 0  # casts and bytes of all peers

    def queue(self, actor: str) -> list[Item]:
        """Return the list of an actor's held casts, and create it if there is none."""
        return self.items.setdefault(actor, [])

    def add(self, peer: Peer, record: Record, size: int) -> bool:
        """Hold a cast; return False if the peer has used up its allowance."""
        runtime, actor = self._runtime, record[m.ACTOR]
        excess = self._excess.setdefault(peer, Excess(0))
        if not runtime.backpressure.allows(excess, size, self._total):
            return False
        self._total = self._total[0] + 1, self._total[1] + size
        casts, sizes = self._shares.get((actor, peer), (0, 0))
        self._shares[actor, peer] = casts + 1, sizes + size
        self.queue(actor).append((record, peer, size, inf))
        config = runtime.config
        if excess.casts >= config.window_records or excess.bytes >= config.window_bytes:
            if (choked := self.choked.get(actor)) is None:
                choked = self.choked[actor] = {}
                runtime.spawn(self._repeat_chokes, actor, choked)
            runtime.backpressure.choke(choked, peer, actor, "wait")
        return True

    def discount(self, actor: str, peer: Peer) -> None:
        """Stop counting a peer's casts for an actor, since they go back.

        They then wait in the peer's outbox. A peer that does not read that is disconnected.
        """
        if share := self._shares.pop((actor, peer), None):
            excess = self._excess[peer]
            excess.casts, excess.bytes = (
                excess.casts - share[0],
                excess.bytes - share[1],
            )
            self._total = self._total[0] - share[0], self._total[1] - share[1]

    async def _repeat_chokes(self, actor: str, choked: dict[Peer, Excess]) -> None:
        """Keep the senders waiting. The node's start or shutdown limits the wait."""
        while True:
            await trio.sleep(self._runtime.room_waits.interval)
            if self.choked.get(actor) is not choked:
                return
            self._runtime.room_waits.repeat_choke(actor, choked, [])

    def deliver_to(self, process: Process) -> None:
        """Queue the casts for an actor. Its mailbox ends their senders' Chokes."""
        for item in self.items.pop(process.name, ()):
            process.mailbox.put(item)
        if choked := self.choked.pop(process.name, None):
            process.mailbox.chokes().update(choked)
            self._runtime.backpressure.watch(process)

    def take(self, actor: str) -> list[Item]:
        """Remove and return the casts for an actor, and end their senders' Chokes."""
        for peer in self.choked.pop(actor, ()):
            self._runtime.post_control(peer, [m.UNCHOKE, actor])
        return self.items.pop(actor, [])
