"""One step of the ring's state machine, and the effects that it leads to.

A `RingStep` is one operation or one received message. It builds the messages to send, and
returns all effects in order: a change is saved first, then it is published and sent.
The decisions are made in `operations`, `protocol` and `join`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Literal

from clusterkit.core.ring.effects import (
    Changed,
    CloseLinks,
    CountDrop,
    Effect,
    HandOver,
    Persist,
    Send,
)
from clusterkit.core.ring.registers import Registers
from clusterkit.core.ring.state import Kind, RingMessage, RingState

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from clusterkit.core.ring.cause import Cause
    from clusterkit.core.ring.local_state import LocalState


class RingStep:
    """One operation or one received message.

    Args:
        local: The node's local state, which the step changes.
        fanout: Number of members that a change is gossiped to.
        ttl: Seconds for which removals are remembered.
        cause: The cause that `Changed` reports, unless the step sets another.
    """

    def __init__(
        self, local: LocalState, *, fanout: int, ttl: float, cause: Cause
    ) -> None:
        self.local = local
        self.cause: Cause = cause
        self.ttl = ttl
        self._fanout = fanout
        self._known = local.state.entries
        self._effects: list[Effect] = []
        self._rumour: tuple[Registers, Collection[str]] | None = None

    def note(self, effect: Effect) -> None:
        """Add an effect."""
        self._effects.append(effect)

    def drop(
        self,
        peer: str,
        what: Literal["foreign", "invalid", "full", "stale"],
        count: int = 1,
    ) -> None:
        """Report that something from `peer` was ignored."""
        self.note(CountDrop(peer, what, count))

    def send(
        self, to: str, kind: Kind, *marks: int, state: RingState | None = None
    ) -> None:
        """Send a message to one node.

        Args:
            to: The node.
            kind: The kind of message.
            marks: The integers that this kind of message ends with.
            state: The state to send; by default that of this node's ring.
        """
        sent = self.local.state if state is None else state
        self._send_each([to], RingMessage(kind, sent, marks))

    def send_state(self, names: Iterable[str]) -> None:
        """Send the ring's whole state to some nodes."""
        self._send_each(names, RingMessage(Kind.STATE, self.local.state))

    def send_digest(self, to: str, kind: Kind) -> None:
        """Send a digest of the ring's state, without entries."""
        state = self.local.state
        bare = replace(state, entries=Registers())
        self.send(to, kind, state.entries.digest, state=bare)

    def send_some(self, names: Iterable[str], entries: Registers) -> None:
        """Send some entries of the ring's state to some nodes."""
        part = replace(self.local.state, entries=entries)
        self._send_each(names, RingMessage(Kind.DELTA, part))

    def spread(self, known: Registers, informed: Collection[str] = ()) -> None:
        """Gossip what has changed to some members, at the end of the step.

        Every member for which the change is new does the same. So it spreads as a
        rumour, which ends when all members have it (Demers et al., 1987). Members that
        the rumour misses get the change by anti-entropy.

        Args:
            known: The entries before the change; entries that are still the same are
                not sent.
            informed: Members that have the change already.
        """
        self._rumour = (known, informed)

    def hand_over(self, ticket: int, first: str = "") -> None:
        """Offer the state of a former ring to its members, until one has saved it.

        Args:
            ticket: The ticket of the waiting state.
            first: The node to try first, if it is a member of that ring.
        """
        owed = self.local.owed[ticket]
        names = [*owed.entries.present]
        self.local.rng.shuffle(names)
        names.sort(key=lambda name: name != first)
        message = RingMessage(Kind.FAREWELL, owed, (ticket,))
        plain = message.to_plain(self.local.now)
        self.note(HandOver(ticket, tuple(names), plain))

    def finish(self) -> list[Effect]:
        """Return the effects, in the order in which they have to be carried out."""
        if self._rumour is not None:
            self._spread(*self._rumour)
        effects: list[Effect] = []
        if self.local.unsaved:
            effects.append(Persist())
            self.local.unsaved = False
        now = self.local.state.entries
        if now is self._known:  # most messages change nothing
            return effects + self._effects
        if now.members != self._known.members:
            effects.append(Changed(self._known.members, now.members, self.cause))
        effects += self._effects
        gone = set(self._known.present).difference(now.present)
        if gone:
            effects.append(CloseLinks(tuple(sorted(gone))))
        return effects

    def _spread(self, known: Registers, informed: Collection[str]) -> None:
        changed = self.local.state.entries.changed_since(known)
        if not changed:
            return
        rest = [name for name in self.local.others if name not in informed]
        chosen = self.local.rng.sample(rest, min(self._fanout, len(rest)))
        self.send_some(chosen, changed)

    def _send_each(self, names: Iterable[str], message: RingMessage) -> None:
        # Build the message once: a batch of n inserts sends n entries to n nodes.
        plain = message.to_plain(self.local.now)
        for name in names:
            self.note(Send(name, plain))
