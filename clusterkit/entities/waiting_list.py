"""The waiting list of a full host: entities that have casts, and no room to start.

Their casts wait in their mailboxes. The list has a limit, as a mailbox does. A peer that
adds an entity beyond the limit receives a Choke, the message that pauses a sender. The
Choke applies to the whole kind, because the peer may send to any number of further keys.
An `Excess` counts the casts that such a peer has still sent after its Choke. An Unchoke
lets the peer go on, once the list is half empty.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.entities.activation import Activation
    from clusterkit.entities.host import EntityHost
    from clusterkit.entities.kind import HostedKind
    from clusterkit.net.peer import Peer
    from clusterkit.runtime.process.overload.backpressure import Excess

LIMIT: Final = 4096
"""Entities at which the list is full; they take about 12 MB. It is also full when their
first casts add up to `mailbox_bytes`."""

FIRST_PAUSE: Final = 0.001
LONGEST_PAUSE: Final = 0.1
"""Seconds between two checks for room; the pause doubles. An entity that becomes idle
gives no signal, since that would cost time for each message."""


class WaitingList:
    """Lets entities start in the order of their first casts, when there is room."""

    def __init__(self, host: EntityHost) -> None:
        self._host = host
        self._sizes: OrderedDict[Activation, int] = OrderedDict()
        self._bytes = 0
        self._choked: dict[str, dict[Peer, Excess]] = {}
        self._is_admitting = False

    def __repr__(self) -> str:
        return f"<WaitingList entities={len(self)} bytes={self._bytes}>"

    def __len__(self) -> int:
        return len(self._sizes)

    def __contains__(self, activation: Activation) -> bool:
        return activation in self._sizes

    def beyond_limit(self) -> tuple[int, int]:
        """Return the entities and the bytes beyond the limit; negative below it."""
        return len(self) - LIMIT, self._bytes - self._host.runtime.config.mailbox_bytes

    def add_for_peer(self, name: str, peer: Peer, size: int) -> Activation | None:
        """Add an entity for a peer's cast of `size` bytes; None if that is refused."""
        runtime, kind = self._host.runtime, self._host.kinds[name.partition("/")[0]]
        beyond = self.beyond_limit()
        if max(beyond) >= 0:
            whole_kind, pressure = f"{kind.name}/", runtime.backpressure
            choked = self._choked.setdefault(whole_kind, {})
            # The placeholder is an empty actor with the mailbox settings of the kind.
            policy = pressure.policy(kind.placeholder)
            excess = pressure.choke(choked, peer, whole_kind, policy)
            if not pressure.allows(excess, size, beyond):
                return None
        return self.add(kind, name, size)

    def add(self, kind: HostedKind, name: str, size: int) -> Activation:
        """Create an activation that waits, for casts of `size` bytes."""
        activation = self._host.add(kind, name)
        self._sizes[activation] = size
        self._bytes += size
        kind.waiting += 1
        if not self._is_admitting:
            self._is_admitting = True
            self._host.runtime.spawn(self._admit_all)
        return activation

    def discard(self, activation: Activation) -> None:
        """End the wait of an activation, if it is on the list."""
        if activation not in self._sizes:
            return
        runtime = self._host.runtime
        self._bytes -= self._sizes.pop(activation)
        activation.kind.waiting -= 1
        activation.mailbox.wake()
        if 2 * len(self) <= LIMIT and 2 * self._bytes <= runtime.config.mailbox_bytes:
            choked, self._choked = self._choked, {}
            for whole_kind, peers in choked.items():
                for peer in peers:
                    runtime.post_control(peer, [m.UNCHOKE, whole_kind])

    async def _admit_all(self) -> None:
        """Let the waiting entities start as room appears, until the list is empty."""
        pause = FIRST_PAUSE
        while self._sizes:
            await trio.sleep(pause)
            pause = min(2 * pause, LONGEST_PAUSE)
            while self._sizes and self._host.make_room():
                self.discard(next(iter(self._sizes)))
                pause = FIRST_PAUSE
        self._is_admitting = False
