"""Handoff: gives the state of a ring that this node has left to one of its members.

The state has what only this node may know: its own leave, or changes that it made
before it was removed. This module decides which members to ask, and for how long; the
ring's state machine (`core/`) decides what is to be handed over. A leaving node waits
for members that can answer, but not for those known to be down.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from clusterkit.core.ring.state import RingMessage
from clusterkit.stalls import AwakeTimeout

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import Any

    from clusterkit.core.ring.effects import HandOver
    from clusterkit.core.ring.membership import Membership
    from clusterkit.net.kernel import Kernel

CANDIDATE_TIME: Final = 1.0
"""Seconds that a member has to confirm that it has saved a state."""

AT_ONCE: Final = 3
"""Connected members to ask at the same time."""

NEXT_AFTER: Final = 0.1
"""Seconds until the next connected members are asked, too. Those asked first may have
crashed, or may be leaving at the same time and not answer any more."""

UNCONNECTED: Final = 8
"""Members without a connection to ask, all at the same time, if no connected member has
answered. Asking more members would hardly find a live one within a second."""

OFFER_AGAIN: Final = 10.0
"""Seconds until the members are asked again, if none has confirmed. The pause doubles each
time: all members may have left, and then nobody ever confirms."""

LONGEST_PAUSE: Final = 600.0
"""Longest time between two such rounds, in seconds. A member that gets in touch is asked
at once."""


class Handoff:
    """Offers states to members until one confirms.

    Args:
        membership: Knows which states have not been handed over yet.
        kernel: The node's links.
        send: Sends a message to a node; returns whether it was queued.
    """

    def __init__(
        self,
        membership: Membership,
        kernel: Kernel,
        send: Callable[[str, tuple[Any, ...]], bool],
    ) -> None:
        self._membership = membership
        self._kernel = kernel
        self._send = send
        self._confirmed: dict[int, trio.Event] = {}
        self._confirmed_by: dict[int, str] = {}

    def __repr__(self) -> str:
        return f"<Handoff {len(self._confirmed)} under way>"

    def confirm(self, ticket: int, by: str) -> None:
        """Record that a member has saved the state of a ticket."""
        if ticket in self._confirmed and ticket not in self._confirmed_by:
            self._confirmed_by[ticket] = by
            self._confirmed[ticket].set()

    async def hand_over(
        self, effect: HandOver, report: Callable[[str | None], None]
    ) -> None:
        """Offer a state to the members of its ring until one has saved it.

        Args:
            effect: The state, its ticket and the members.
            report: Called once after the first round, with the member that has saved
                the state. The argument is None if no member has saved it, or if another task
                hands the state over already.
        """
        ticket = effect.ticket
        if ticket in self._confirmed:  # the ring's actor was restarted
            report(None)
            return
        self._confirmed[ticket] = trio.Event()
        try:
            await self._offer_to_all(effect)
            report(self._confirmed_by.get(ticket))
            pause = OFFER_AGAIN
            while ticket in self._membership.owed:
                await trio.sleep(pause)
                pause = min(2 * pause, LONGEST_PAUSE)
                await self._offer_to_all(effect)
                self._close_links(effect.candidates)
        finally:
            del self._confirmed[ticket]
            self._confirmed_by.pop(ticket, None)

    async def _offer_to_all(self, effect: HandOver) -> None:
        """Offer a state to the members, the connected ones first, until one saves it."""
        left = dict.fromkeys(effect.candidates)
        confirmed = self._confirmed[effect.ticket]
        self._add_addresses(effect)
        asked = 0
        while connected := [n for n in left if self._kernel.is_connected(n)][:AT_ONCE]:
            for name in connected:
                del left[name]
            asked += self._offer(effect, connected, AT_ONCE)
            with trio.move_on_after(NEXT_AFTER if asked else 0):
                await confirmed.wait()
                return
        asked += self._offer(effect, left, UNCONNECTED)
        with AwakeTimeout(CANDIDATE_TIME if asked else 0):
            await confirmed.wait()

    def _close_links(self, names: Iterable[str]) -> None:
        """Close the links that only the offers have needed."""
        for name in names:
            link = self._kernel.peers.get(name)
            if link is not None and (link.disposable or link.idle(0.0)):
                self._kernel.spawn(self._kernel.disconnect, name)

    def _offer(self, effect: HandOver, names: Iterable[str], most: int) -> int:
        """Offer a state to up to `most` of `names`; return how many were reached."""
        asked = 0
        for name in names:
            asked += self._send(name, effect.message)
            if asked == most:
                break
        return asked

    def _add_addresses(self, effect: HandOver) -> None:
        """Give the kernel the members' addresses: it forgot them when the node left."""
        message, _ = RingMessage.from_plain(effect.message)
        for name in effect.candidates:
            entry = message.state.entries.get(name)
            if name not in self._kernel.peers and entry is not None:
                self._kernel.set_address(entry.node(name))
