"""Carries out the effects of the ring's state machine: save, send, publish, close.

Each step of the state machine (`Membership`) returns a list of effects. They become an
`EffectBatch`, and one task works through the batches in order. A change is on disk before any peer
or subscriber learns of it, so a crash cannot undo what they know.

If the disk refuses a change, its command fails, and the batch waits together with all
later ones. Saving is tried again with every batch, and once a second.
"""

from __future__ import annotations

import logging
from collections import Counter, deque
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cluster.ring.fragments import RingSender
from clusterkit.cluster.ring.handoff import Handoff
from clusterkit.cluster.ring.stray_links import StrayLinks
from clusterkit.core import HashRing
from clusterkit.core.ring import effects
from clusterkit.errors import StateError
from clusterkit.events import Left, Removed, RingChanged, RingConflict, RingEntry
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from clusterkit.cluster.gossip.neighbourhood import Neighbourhood
    from clusterkit.cluster.ring.hooks import ProcessHooks
    from clusterkit.cluster.ring.state_file import RingStateFile
    from clusterkit.config import Config
    from clusterkit.core.ring.membership import Membership
    from clusterkit.core.ring.registers import NameEntry
    from clusterkit.events import Event
    from clusterkit.names import NodeInfo
    from clusterkit.net.kernel import Kernel

logger = logging.getLogger("clusterkit.cluster")


SAVE_AGAIN: Final = 1.0
"""Seconds until a failed save is tried again, if there is no new step before."""

HELD: Final = 100
"""Steps to hold back while saving fails. When there are more, the oldest change is
published together with the next one. Steps that close links or hand over a state are
always held back, and not limited."""


class EffectBatch:
    """The effects of one step.

    Attributes:
        todo: Effects that have not been carried out yet.
        force: Whether to close links without draining them.
        changes: Whether the step has changed anything.
        applied: Set when all effects but a handoff are carried out, or saving has
            failed.
        done: Set when all effects are carried out, or saving has failed.
        error: The error if saving has failed.
        is_leave: Whether the batch ends with a `Left` event.
        handed_to: The member that has confirmed the handoff.
    """

    def __init__(self, todo: list[effects.Effect], *, force: bool) -> None:
        self.todo = deque(todo)
        self.force = force
        self.changes = bool(todo)
        self.applied = trio.Event()
        self.done = trio.Event()
        self.error: StateError | None = None
        self.is_leave = False
        self.handed_to: str | None = None

    def __repr__(self) -> str:
        return f"<EffectBatch {len(self.todo)} left{' forced' if self.force else ''}>"

    @property
    def only_reports(self) -> bool:
        """Whether the effects left only publish what has changed."""
        reports = effects.Changed | effects.Conflict
        return all(isinstance(effect, reports) for effect in self.todo)

    def finish(self) -> None:
        """Wake all tasks that wait for the batch."""
        self.applied.set()
        self.done.set()


class RingEffects:
    """Carries out batches in order.

    Args:
        membership: The state machine, whose state is saved.
        kernel: The node's links.
        neighbourhood: Gets the members after each change, and keeps links to some of
            them.
        ring: The hash ring of the members that the node starts with.
        file: The state file; None to save nothing.
        hooks: Run after each change of the members.
        wall_clock: Returns the seconds since 1970.

    Attributes:
        name: The ring's name; "" while the node is in no ring.
        ring: The members as a hash ring, as of the last change that was carried out.
        is_announced: Whether the node has announced its incarnation to the ring. Until
            then it starts no gossip.
        is_isolated: Whether the node serves without a link to another node, or did so at the
            end of its last run, or started without saved state. The state file keeps it.
        dropped: Counts of ignored gossip, by reason. Two of them count errors of this
            node: `unsent` and `failed`.
        neighbourhood: As given.
        stray_links: Closes the links to nodes that are no members.
    """

    def __init__(
        self,
        membership: Membership,
        kernel: Kernel,
        neighbourhood: Neighbourhood,
        config: Config,
        *,
        name: str,
        ring: HashRing,
        file: RingStateFile | None,
        hooks: ProcessHooks,
        notify: Callable[[Event], None],
        wall_clock: Callable[[], float],
    ) -> None:
        self.name = name
        self.ring = ring
        self.is_announced = self.is_isolated = False
        self.dropped: Counter[str] = Counter()
        self.neighbourhood = neighbourhood
        self.stray_links = StrayLinks(membership, kernel, config)
        self._members: Mapping[NodeInfo, int] | None = None
        self._current = ring
        self._membership = membership
        self._kernel = kernel
        self._sender = RingSender(kernel, membership, self.dropped)
        self._handoff = Handoff(membership, kernel, self._offer_message)
        self._file = file
        self._hooks = hooks
        self._notify = notify
        self._wall_clock = wall_clock
        self._batches: deque[EffectBatch] = deque()
        self._held: deque[EffectBatch] = deque()
        self._arrived = trio.lowlevel.ParkingLot()
        self._unsaved = False
        self._failing = False
        self._is_reporting = True
        self._handlers: dict[type, Callable[[Any, EffectBatch], None]] = {
            effects.Send: self._send,
            effects.HandedOver: self._handed_over,
            effects.Changed: self._changed,
            effects.Conflict: self._conflict,
            effects.LeftRing: self._left,
            effects.RemovedFromRing: self._removed,
            effects.MergeRefused: self._refused,
            effects.ReturnDeclined: self._declined,
            effects.CloseLinks: self._close_links,
            effects.CountDrop: self._drop,
        }

    def __repr__(self) -> str:
        return f"<RingEffects {self.name or '(no ring)'} batches={len(self._batches)}>"

    def current_ring(self) -> HashRing:
        """Return the present members as a hash ring; the same object until they change.

        Unlike `ring`, it includes changes that could not be saved yet.
        """
        members = self._membership.members
        if members is not self._members:
            self._current = apply(self._current, members)
            self._members = members
        return self._current

    def submit(self, todo: list[effects.Effect], *, force: bool = False) -> EffectBatch:
        """Queue the effects of one step.

        Cancelling a task that waits for the batch does not stop the batch. A batch without
        effects is done when all batches before it are.
        """
        batch = EffectBatch(todo, force=force)
        self._batches.append(batch)
        self._arrived.unpark()
        return batch

    def report_leave(self) -> HashRing | None:
        """Report this node's leave ahead of time, and no change after it.

        Returns:
            The ring after the leave; None if the node is alone already.
        """
        alone, me = None, self._membership.node
        if not self._membership.alone:
            alone = apply(self.ring, {me: self.ring.rfactor})
            self._report(RingChanged(self.ring, alone, "leave"))
        self._is_reporting = False
        return alone

    async def caught_up(self) -> None:
        """Wait until all batches submitted so far are saved and carried out.

        Raises:
            StateError: Saving failed.
        """
        batch = self.submit([])
        await batch.done.wait()
        if batch.error is not None:
            raise batch.error

    def set_isolated(self, *, is_isolated: bool) -> None:
        """Set `is_isolated`, and save it if it has changed."""
        is_new, self.is_isolated = is_isolated != self.is_isolated, is_isolated
        if is_new and self._file is not None:
            self.submit(with_persist([]))

    async def save(self) -> None:
        """Write the state file now.

        Raises:
            StateError: The disk refused the write.
        """
        if self._file is not None:
            plain = self._membership.to_plain(self._wall_clock())
            alone = {"alone": True} if self.is_isolated else {}
            await self._file.save(self.name, plain | alone)

    async def run(self) -> None:
        """Carry out batches until cancelled; log and skip an effect that fails."""
        while True:
            batch = await self._next_batch()
            if not await self._save(batch):
                self._hold(batch)
                continue
            while self._held:
                self._carry_out(self._held.popleft())
            self._carry_out(batch)

    # Save the change before anything else.

    async def _next_batch(self) -> EffectBatch:
        """Wait for a batch; after a failed save, return an empty one in time to retry."""
        if self._batches:
            return self._batches.popleft()
        if not self._unsaved:
            await self._arrived.park()
        else:
            with trio.move_on_after(SAVE_AGAIN):
                await self._arrived.park()
        return (
            self._batches.popleft() if self._batches else EffectBatch([], force=False)
        )

    async def _save(self, batch: EffectBatch) -> bool:
        """Save the state if needed; return whether the batch may go on."""
        if batch.todo and isinstance(batch.todo[0], effects.Persist):
            batch.todo.popleft()
            self._unsaved = True
        if not self._unsaved:
            return True
        batch.error = await self._failure_to_save()
        failing, self._failing = self._failing, batch.error is not None
        self._unsaved = self._failing
        if self._failing and not failing:  # logged once, not at every attempt
            log(logger, logging.ERROR, "state_not_saved", error=batch.error)
        elif failing and not self._failing:
            log(logger, logging.INFO, "state_saved_again")
        return not self._failing

    async def _failure_to_save(self) -> StateError | None:
        try:
            await self.save()
        except StateError as error:
            return error
        except Exception as error:  # noqa: BLE001 - a bug must not stop the node
            log(logger, logging.ERROR, "state_saving_raised", error)
            return StateError(f"the state could not be saved: {error!r}")
        return None

    def _hold(self, batch: EffectBatch) -> None:
        """Keep the effects that are still needed once saving works again.

        Messages are dropped. Gossip repeats what was not sent, and outdated messages
        are useless.
        """
        for effect in batch.todo:
            if isinstance(effect, effects.CountDrop):
                self._drop(effect, batch)
        batch.todo = deque(
            effect
            for effect in batch.todo
            if not isinstance(effect, effects.Send | effects.CountDrop)
        )
        if batch.todo:
            self._held.append(batch)
        if len(self._held) > HELD:
            old = next((batch for batch in self._held if batch.only_reports), None)
            if old is not None:
                self._held.remove(old)
        batch.finish()

    # Carry out the effects.

    def _carry_out(self, batch: EffectBatch) -> None:
        """Carry out a batch's effects. A handoff runs concurrently with later batches."""
        while batch.todo:
            effect = batch.todo.popleft()
            if isinstance(effect, effects.HandOver):
                self._kernel.spawn(self._hand_over, effect, batch)
                batch.applied.set()
                return
            with self._barrier(effect):
                self._handlers[type(effect)](effect, batch)
        if batch.is_leave:
            log(logger, logging.INFO, "left_ring", told=batch.handed_to)
            self._notify(Left(batch.handed_to))
        batch.finish()

    @contextmanager
    def _barrier(self, effect: effects.Effect) -> Iterator[None]:
        """Log and count an error in an effect, so that it does not stop the node."""
        try:
            yield
        except Exception as error:  # noqa: BLE001 - no error may stop the node
            self.dropped["failed"] += 1
            kind = type(effect).__name__
            log(logger, logging.ERROR, "ring_effect_failed", error, effect=kind)

    def _send(self, effect: effects.Send, batch: EffectBatch) -> None:
        self._sender.send(self.name, effect.to, effect.message)

    def _offer_message(self, to: str, message: tuple[Any, ...]) -> bool:
        """Send a state that is handed over, also to members of a former ring."""
        return self._sender.send(self.name, to, message, dial=True)

    async def _hand_over(self, effect: effects.HandOver, batch: EffectBatch) -> None:
        """Offer a state to members until one has saved it.

        The batch goes on after the first round of offers.
        """

        def resume(handed_to: str | None) -> None:
            batch.handed_to = handed_to
            self._carry_out(batch)

        with self._barrier(effect):
            await self._handoff.hand_over(effect, resume)
        batch.finish()

    def _handed_over(self, effect: effects.HandedOver, batch: EffectBatch) -> None:
        self._handoff.confirm(effect.ticket, effect.by)

    def _changed(self, effect: effects.Changed, batch: EffectBatch) -> None:
        old, is_latest = self.ring, effect.new is self._membership.members
        self.ring = self.current_ring() if is_latest else apply(old, effect.new)
        self.neighbourhood.set_members(effect.new)
        log(
            logger,
            logging.INFO,
            "ring_changed",
            cause=effect.cause,
            members=",".join(sorted(node.id for node in effect.new)),
        )
        self._report(RingChanged(old, self.ring, effect.cause))

    def _report(self, change: RingChanged) -> None:
        if self._is_reporting:
            self._notify(change)
            self._hooks.put(change.old, change.new)

    def _conflict(self, effect: effects.Conflict, batch: EffectBatch) -> None:
        ours, theirs = (_shown(effect.name, e) for e in (effect.ours, effect.theirs))
        # Nodes that meet for the first time have often entered the same member.
        level = logging.DEBUG if ours == theirs else logging.WARNING
        log(logger, level, "ring_conflict", peer=effect.peer, member=effect.name)
        self._notify(RingConflict(effect.peer, ours, theirs, effect.name))

    def _left(self, effect: effects.LeftRing, batch: EffectBatch) -> None:
        batch.is_leave = True  # `Left` comes last, since it needs `handed_to`

    def _removed(self, effect: effects.RemovedFromRing, batch: EffectBatch) -> None:
        log(logger, logging.WARNING, "removed_from_ring", by=effect.by)
        self._notify(Removed(effect.by))

    def _refused(self, effect: effects.MergeRefused, batch: EffectBatch) -> None:
        self.dropped["foreign"] += 1

    def _declined(self, effect: effects.ReturnDeclined, batch: EffectBatch) -> None:
        log(logger, logging.WARNING, "former_ring_declined", peer=effect.peer)

    def _close_links(self, effect: effects.CloseLinks, batch: EffectBatch) -> None:
        self.stray_links.close(effect.peers, force=batch.force)

    def _drop(self, effect: effects.CountDrop, batch: EffectBatch) -> None:
        self.dropped[effect.what] += effect.count


def with_persist(todo: list[effects.Effect]) -> list[effects.Effect]:
    """Return the effects with a `Persist` at the beginning."""
    if todo and isinstance(todo[0], effects.Persist):
        return todo
    return [effects.Persist(), *todo]


def apply(ring: HashRing, members: Mapping[NodeInfo, int]) -> HashRing:
    """Return `ring` with exactly these members and weights.

    The members that differ are changed one by one, so that the ring's sorted positions
    are spliced and not sorted anew. If most members are new, building the ring from
    scratch is faster.
    """
    if 2 * ring.number_nodes() < len(members):
        return HashRing.of(members, ring.rfactor, ring.pfactor)
    for node in ring.nodes():
        if node not in members:
            ring = ring.remove(node)
    for node, weight in members.items():
        if ring.weight(node.id) != weight:
            ring = ring.update(node, weight)
    return ring


def _shown(name: str, entry: NameEntry) -> RingEntry:
    node = entry.node(name) if entry.present else None
    return RingEntry(node, entry.record.weight)
