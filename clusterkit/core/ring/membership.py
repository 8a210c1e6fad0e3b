"""The ring's state machine: a node's membership, without I/O.

The gossip actor calls `Membership` with commands, received messages and the time. Every
call returns the effects to carry out, in order, such as messages to send. A call that
raises has changed nothing. The other modules here are its parts:

- `registers` and `state`: the replicated data, and its messages.
- `local_state` and `snapshot`: what only this node stores, and its saved form.
- `operations`: the operator's commands.
- `protocol` and `join`: how messages are handled.
- `split`: which removals count after a partition.
- `step` and `effects`: what a call leads to.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.config import DEFAULT_WEIGHT, TOMBSTONE_TTL
from clusterkit.core.ring import operations
from clusterkit.core.ring.local_state import LocalState
from clusterkit.core.ring.protocol import receive
from clusterkit.core.ring.snapshot import read_snapshot, write_snapshot
from clusterkit.core.ring.state import Kind, RingState
from clusterkit.core.ring.step import RingStep
from clusterkit.errors import RingError
from clusterkit.names import NodeInfo, node_info

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping
    from random import Random

    from clusterkit.core.ring.cause import Cause
    from clusterkit.core.ring.effects import Effect
    from clusterkit.core.ring.registers import Registers, Stamp
    from clusterkit.core.vector_clock import VectorClock

_SAVES_PER_TTL = 16
"""How often the state is saved within `ttl`, even if nothing changes. So the age of the
file is about the time for which the node was down, and not for which the ring was
quiet."""


class Membership:
    """One node's membership in a ring, as a state machine.

    The members are a map of last-writer-wins registers with logical stamps, a
    state-based CRDT (Shapiro et al., 2011). `meet` unites two rings; `insert` moves a
    single node. docs/reference/ring.md has the promises and their limits.

    Methods that can change something return the effects to carry out, in order; an
    empty list means that nothing changed. No clock is read here. Only forgetting
    depends on the time, which `poll` gets as an argument.

    Args:
        node: This node's name, and the address at which other nodes reach it.
        incarnation: The node's incarnation; higher at each start.
        rng: Draws ring ids and tickets, and chooses peers.
        weight: Weight of a node that is inserted without one.
        fanout: Number of members that a change is gossiped to.
        ttl: Seconds for which a removed name is remembered.
        now: Wall-clock seconds.

    Attributes:
        outdated: The entries that `restore` has dropped for their age, or None.

    Raises:
        ConfigError: The node's name or address is not valid.
        RingError: The weight is not valid.
    """

    def __init__(
        self,
        node: NodeInfo | str,
        *,
        incarnation: int,
        rng: Random,
        weight: int = DEFAULT_WEIGHT,
        fanout: int = 2,
        ttl: float = TOMBSTONE_TTL,
        now: float = 0.0,
    ) -> None:
        self._local = LocalState(
            node_info(node),
            incarnation=incarnation,
            rng=rng,
            weight=operations.valid_weight(weight, weight),
            now=now,
        )
        self._fanout = fanout
        self._ttl = ttl
        self._saved_at = now
        self.outdated: Registers | None = None

    @classmethod
    def restore(
        cls,
        saved: object,
        node: NodeInfo | str,
        *,
        rng: Random,
        now: float,
        weight: int = DEFAULT_WEIGHT,
        fanout: int = 2,
        ttl: float = TOMBSTONE_TTL,
    ) -> Membership:
        """Return the membership that was saved, with a new incarnation.

        Call `start` next. The incarnation is the wall clock in milliseconds, or one
        more than the saved incarnation if that is higher. A state that is older than
        `ttl` leaves the node alone in a new ring, with its saved weight.

        Args:
            saved: What `to_plain` returned.
            node: This node; its address may have changed.
            rng: As for the class.
            now: Wall-clock seconds.
            weight: As for the class.
            fanout: As for the class.
            ttl: As for the class.

        Raises:
            StateError: The saved state is not valid, or belongs to another node. The
                message says what to do.
        """
        made = cls(
            node, incarnation=0, rng=rng, weight=weight, fanout=fanout, ttl=ttl, now=now
        )
        made.outdated = read_snapshot(saved, made._local, ttl=ttl)
        return made

    def start(self) -> list[Effect]:
        """Return the effects of a start; call it once, before anything else.

        If the membership was restored, it announces a changed address, and continues
        handing over the states of former rings.
        """
        step, known = self._step("address"), self.state.entries
        self._local.correct_address()
        step.spread(known)
        for ticket in self.owed:
            step.hand_over(ticket)
        return step.finish()

    def to_plain(self, now: float) -> dict[str, Any]:
        """Return the state to save, as dicts, lists, text and integers.

        Args:
            now: Wall-clock seconds.
        """
        self._saved_at = now
        return write_snapshot(self._local, now)

    @property
    def name(self) -> str:
        """This node's name."""
        return self._local.name

    @property
    def node(self) -> NodeInfo:
        """This node."""
        return self._local.node

    @property
    def incarnation(self) -> int:
        """This node's incarnation."""
        return self._local.incarnation

    def outgrow(self, incarnation: int) -> None:
        """Raise this node's incarnation, because peers know of a later one.

        Call it before anything is sent. A lower incarnation is ignored.
        """
        if incarnation > self._local.incarnation:
            self._local.incarnation = incarnation
            self._local.unsaved = True

    @property
    def state(self) -> RingState:
        """The state of the ring."""
        return self._local.state

    @property
    def clock(self) -> VectorClock:
        """The vector clock of the state."""
        return self._local.state.clock

    @property
    def members(self) -> Mapping[NodeInfo, int]:
        """All members with their weights, ordered by name; this node is one of them."""
        return self._local.state.entries.members

    @property
    def others(self) -> list[str]:
        """The names of the other members."""
        return self._local.others

    @property
    def owed(self) -> tuple[int, ...]:
        """Tickets of former rings whose state still has to be handed over."""
        return tuple(self._local.owed)

    @property
    def asked(self) -> list[str]:
        """The nodes that were asked to unite rings, and have not answered yet."""
        return sorted(self._local.meeting)

    @property
    def parted(self) -> frozenset[Stamp]:
        """The stamps by which this node recently left rings, or was removed from them."""
        return frozenset(departure.stamp for departure in self._local.left.values())

    @property
    def alone(self) -> bool:
        """Whether there are no other members."""
        return self._local.alone

    @property
    def hash(self) -> int:
        """A hash of the ring's state: 8 bytes, as an integer.

        Two nodes with equal states have the same; with different states the chance of
        that is 2**-64.
        """
        return self._local.hash

    def is_member(self, name: str) -> bool:
        """Return whether `name` is a member."""
        return self._local.state.entries.is_member(name)

    def find(self, name: str) -> NodeInfo | None:
        """Return the address of a member or removed node; None if it is unknown."""
        entry = self._local.state.entries.get(name)
        return None if entry is None else entry.node(name)

    def insert(self, node: NodeInfo | str, weight: int | None = None) -> list[Effect]:
        """Make `node` a member of this ring; it leaves the ring that it is in.

        If the node is a member at this address, nothing changes.

        Args:
            node: The node, or `id@host:port`.
            weight: Its share of the keys; by default that of the class.

        Raises:
            ConfigError: The node is not valid.
            RingError: The node is a member at another address, the weight is not an
                integer from 1 to 65,536, or the ring is full.

        Guarantees:
            An insert that overlaps with another change may lose to it, or undo it. All
            nodes agree on the outcome.
        """
        return self.minsert([node], weight)

    def minsert(
        self, nodes: Iterable[NodeInfo | str], weight: int | None = None
    ) -> list[Effect]:
        """Insert several nodes in one operation.

        Nodes that are members already are not changed.

        Raises:
            ConfigError: A node is not valid; none is inserted.
            RingError: As for `insert`; none is inserted.
        """
        step = self._step("insert")
        operations.insert(step, nodes, weight)
        return step.finish()

    def update(self, node: NodeInfo | str, weight: int | None = None) -> list[Effect]:
        """Set the weight or address of a member; insert the node if it is not one.

        Args:
            node: The node with its new address, or `id@host:port`.
            weight: Its new weight; None keeps the present one.

        Raises:
            ConfigError: The node is not valid.
            RingError: The weight is not valid, or the node is this one with an address
                that is not its own.

        Guarantees:
            An update of a member does not undo a removal that overlaps with it.
        """
        step = self._step("update")
        operations.update(step, node, weight)
        return step.finish()

    def remove(self, name: str) -> list[Effect]:
        """Remove a member and notify it; nothing changes if it is not a member.

        Raises:
            ConfigError: The name is not valid.
            RingError: The name is that of this node.

        Guarantees:
            The removal is safe once a member that stays has it. For `ttl`, no peer with
            an outdated state brings the name back. An insert or an operator's meeting
            does, and may do so even if it began before the removal.
        """
        if name == self.name:
            raise RingError(f"{name} cannot remove itself from the ring: use leave")
        return self.mremove([name])

    def mremove(self, names: Iterable[str]) -> list[Effect]:
        """Remove several members in one operation, but never this node.

        Raises:
            ConfigError: A name is not valid.
        """
        step = self._step("remove")
        operations.remove(step, names)
        return step.finish()

    def remove_dead(self, name: str) -> list[Effect]:
        """Remove a member that has been dead for long; no operator has decided this.

        If the member is alive after all, it learns of the removal and rejoins.
        """
        step = self._step("remove")
        operations.remove_dead(step, name)
        return step.finish()

    def leave(self) -> list[Effect]:
        """Leave the ring; this node is then alone in a new one.

        If it is alone already, only its pending requests to unite rings are cancelled.

        Guarantees:
            Members that the `HandOver` does not reach learn of it when they next
            contact this node, as long as removals are remembered.
        """
        step = self._step("leave")
        operations.leave(step)
        return step.finish()

    def meet(self, peer: str, *, if_wanted: bool = False) -> list[Effect]:
        """Ask a node to unite its ring with this one.

        If it is a member, nothing changes. The rings are united as soon as
        `is_member(peer)` is true. Until then this may be called again. A meeting that
        overlaps with another change may lose to it, or undo it.

        Args:
            peer: The name of a node to which there is a link.
            if_wanted: Whether seeds or discovery ask, and no operator. The node ignores
                that if it has left its ring, and it undoes no removal within one ring.
        """
        step = self._step("join")
        operations.meet(step, peer, if_wanted=if_wanted)
        return step.finish()

    def confirm(self, names: Iterable[str]) -> list[Effect]:
        """Make the `members` of a `MergeRefused` members anew, so that a meeting keeps them."""
        step, known = self._step("join"), self.state.entries
        self._local.confirm(name for name in names if name in known)
        step.send_state(name for name in self.others if not known.is_member(name))
        step.spread(known)
        return step.finish()

    def receive(
        self,
        sender: str,
        message: object,
        reaches: Callable[[str], bool | None] = lambda _: None,
    ) -> list[Effect]:
        """Handle a gossip message about a ring.

        Args:
            sender: The node that the link has authenticated.
            message: The message of a `Send` or `HandOver`, as it was received.
            reaches: Returns whether a member runs on this node's side of a partition,
                which may just have healed; None if that is not known.

        Returns:
            The effects. A message that is not valid leads to a `CountDrop`; none makes
            this method raise.
        """
        step = self._step("merge")
        receive(step, sender, message, reaches)
        return step.finish()

    def poll(self, now: float) -> list[Effect]:
        """Forget old removals, and send a digest to a random member.

        Args:
            now: Wall-clock seconds. Call this once per gossip interval.
        """
        step = self._expire(now)
        if self.others:
            step.send_digest(self._local.rng.choice(self.others), Kind.DIGEST)
        return step.finish()

    def greet(self, peer: str) -> list[Effect]:
        """Send a digest to `peer` if it is a member.

        Call this when a link to the peer comes up.
        """
        step = self._step("merge")
        if peer != self.name and self.is_member(peer):
            step.send_digest(peer, Kind.DIGEST)
        return step.finish()

    def expire(self, now: float) -> list[Effect]:
        """Forget removals that are older than `ttl`.

        Args:
            now: Wall-clock seconds.
        """
        return self._expire(now).finish()

    def _expire(self, now: float) -> RingStep:
        step = self._step("merge")
        self._local.forget(now, self._ttl)
        if now - self._saved_at >= self._ttl / _SAVES_PER_TTL:
            self._local.unsaved = True
        return step

    def _step(self, cause: Cause) -> RingStep:
        return RingStep(self._local, fanout=self._fanout, ttl=self._ttl, cause=cause)
