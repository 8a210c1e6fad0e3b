"""The output gate: holds back the answers of an entity until the store confirms their turns.

So nobody sees a change that is not stored. An entity has at most one commit in flight. The
turns that end meanwhile form a group, which shares the next commit. If no turn of the group
has changed anything, a *version check* normally replaces the commit. That is a read which
confirms that no other node has changed the row.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast as typed

import trio

from clusterkit.config import MIB
from clusterkit.errors import NotSaved, OutboxFull, Stale, StoreDown, StoreError
from clusterkit.runtime.faults import caused_by

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.durable.activation import DurableActivation
    from clusterkit.durable.turn import RowSource, Turn
    from clusterkit.runtime.local_peer import Origin
    from clusterkit.store.engine import Row
    from clusterkit.store.limits.pauses import PauseChange
    from clusterkit.store.state.statements import CommitStatement

MAX_TURNS: Final = 1000
MAX_BYTES: Final = 4 * MIB
"""An entity takes no message while this many turns wait for the next commit, or while
their answers and rows have this many bytes."""


MAX_CASTS: Final = 100_000
"""The most outgoing casts that may be held back for one commit. Only casts that the entity
sends without `await` count."""


class CommitGroup:
    """Turns that share a commit.

    Attributes:
        turns: The turns, in their order.
        needs_commit: Whether they need a commit, and not only a version check.
        has_changes: Whether a turn has changed something that a later turn can see.
        is_refused: Whether their commit has certainly not taken effect.
        changes_value: Whether a turn has changed the stored state.
        value: The encoded state after the last such turn.
        size: Bytes of their answers and rows.
        own_rows: An estimate of the rows that the turns add besides the state, such as
            posts or steps.
        pauses: Their pauses and resumes of limits.
        casts: Functions that send the casts of later turns, once this group is committed.
    """

    __slots__ = (
        "casts",
        "changes_value",
        "has_changes",
        "is_refused",
        "needs_commit",
        "own_rows",
        "pauses",
        "size",
        "turns",
        "value",
    )

    def __init__(self) -> None:
        self.turns: list[Turn] = []
        self.needs_commit = self.has_changes = self.changes_value = False
        self.is_refused = False
        self.value: bytes | None = None
        self.size = self.own_rows = 0
        self.pauses: tuple[PauseChange, ...] = ()
        self.casts: list[Callable[[], None]] = []

    def add(self, turn: Turn) -> None:
        """Add a turn that has ended."""
        self.turns.append(turn)
        # Do not count the one `RowSource` that a call has for its answer, since all answers
        # to one caller share a row.
        if len(turn.sources) > turn.is_call:
            self.own_rows += 1
        if turn.rows:
            self.own_rows += 1
        self.size += turn.size + len(turn.answer or b"")
        if turn.has_changes:
            self.pauses += turn.pauses
            self.needs_commit = True
            self.has_changes = self.has_changes or not turn.is_outside_post
        elif turn.needs_commit:
            self.needs_commit = True
        if turn.changes_value:
            self.changes_value, self.value, turn.value = True, turn.value, None

    def rows(self) -> dict[CommitStatement, list[Row]]:
        """Return the rows for each statement of the commit. Call this only once."""
        rows: dict[CommitStatement, list[Row]] = {}
        sources: dict[RowSource, None] = {}
        for turn in self.turns:
            for source in turn.sources:
                sources[source] = None
            for statement, row in turn.rows:
                rows.setdefault(statement, []).append(row)
        for source in sources:
            for statement, made in source.take_rows(self.turns).items():
                rows.setdefault(statement, []).extend(made)
        return rows


class OutputGate:
    """Holds the turns of one run of an entity that are not confirmed yet.

    Attributes:
        version: The version of the row that the entity has loaded or committed last.
        has_committed: Whether this run has committed anything.
        is_deleted: Whether the key is deleted, or will be by the commit in flight.
        waiting: The turns for the next commit or version check.
        sent: The turns of the commit or version check in flight.
        failure: Why a commit or check has failed. All later turns of this run fail, too.
    """

    __slots__ = (
        "_waiters",
        "activation",
        "failure",
        "has_committed",
        "is_deleted",
        "sent",
        "version",
        "waiting",
    )

    def __init__(
        self, activation: DurableActivation, version: int, *, is_deleted: bool = False
    ) -> None:
        self.activation = activation
        self.version = version
        self.has_committed = False
        self.is_deleted = is_deleted
        self.waiting: CommitGroup | None = None
        self.sent: CommitGroup | None = None
        self.failure: StoreError | None = None
        self._waiters: trio.lowlevel.ParkingLot | None = None

    def __repr__(self) -> str:
        return f"<OutputGate of {self.activation.name} at version {self.version}>"

    @property
    def is_busy(self) -> bool:
        """Whether the gate holds any turn."""
        return self.waiting is not None or self.sent is not None

    @property
    def holds_messages(self) -> bool:
        """Whether the gate holds the turn of a call or a cast."""
        groups = filter(None, (self.sent, self.waiting))
        return any(t.is_call or t.is_cast for group in groups for t in group.turns)

    @property
    def holds_changes(self) -> bool:
        """Whether the gate holds turns that have changed something."""
        return self._last_change() is not None

    def _last_change(self) -> CommitGroup | None:
        for group in (self.waiting, self.sent):
            if group is not None and group.has_changes:
                return group
        return None

    @property
    def is_full(self) -> bool:
        """Whether the group for the next commit has reached `MAX_TURNS` or `MAX_BYTES`."""
        group = self.waiting
        return group is not None and (
            len(group.turns) >= MAX_TURNS or group.size >= MAX_BYTES
        )

    def add(self, turn: Turn) -> None:
        """Hold a turn that has ended. Only a commit or check that begins later confirms it."""
        if self.failure is not None:
            self.refuse_turn(turn, self.not_saved())
            return
        if self.waiting is None:
            self.waiting = CommitGroup()
        self.waiting.add(turn)
        if self.sent is None:
            self.activation.durables.committer.enlist(self, self.waiting)
        elif self.waiting.own_rows:
            self.activation.durables.committer.expect(self, self.waiting)

    def defer(self, send: Callable[[], None]) -> None:
        """Send a cast once the changes that are held now are committed.

        Raises:
            OutboxFull: Too many casts already wait for that commit.
        """
        group = self._last_change()
        assert group is not None  # noqa: S101 - or the cast would not be held
        if len(group.casts) >= MAX_CASTS:
            raise OutboxFull(
                f"{MAX_CASTS:,} casts of {self.activation.name} wait for a commit; "
                "write await ref.cast(…), which waits"
            )
        group.casts.append(send)

    def seal(self) -> CommitGroup:
        """Close the waiting group and return it, since its commit or check begins now."""
        group, self.waiting = self.waiting, None
        assert group is not None  # noqa: S101 - a gate is queued only with waiting turns
        self.sent = group
        if group.changes_value:
            self.is_deleted = group.value is None
        self._wake()
        return group

    def confirm(self, version: int) -> None:
        """Send the answers of the turns in flight, unless the gate has failed meanwhile."""
        if self.failure is not None:
            return
        self.has_committed = self.has_committed or version != self.version
        group, self.sent, self.version = self.sent, None, version
        if self.waiting is not None:
            self.activation.durables.committer.enlist(self, self.waiting)
        assert group is not None  # noqa: S101 - `seal` has set it
        for turn in group.turns:
            turn.confirm()
            self.release(turn)
        for send in group.casts:
            send()
        self._wake()

    def release(self, turn: Turn) -> None:
        """Send the answer of a turn."""
        if turn.answer is not None and turn.record is not None:
            calls = self.activation.runtime.inbound_calls
            origin: Origin = turn.origin  # type: ignore[assignment]  # it is a call
            calls.send_encoded(origin, turn.record, turn.answer)
            calls.batch.send_soon(origin)

    def fail(self, error: StoreError) -> None:
        """Fail the turns in flight and all later ones, and end the entity.

        This method may be called at any time. The callers of a commit in flight are told
        that its outcome is unknown, unless `settle` has learned that it did not take
        effect.
        """
        if self.failure is not None:
            return
        sent, waiting = self.sent, self.waiting
        self.failure, self.sent, self.waiting = error, None, None
        self.activation.durables.committer.withdraw(self)
        if sent is not None:
            in_doubt = sent.needs_commit and not sent.is_refused
            self._refuse(sent, self.not_saved(in_doubt=in_doubt))
        if waiting is not None:
            self._refuse(waiting, self.not_saved())
        is_harmless = sent is None and waiting is None and isinstance(error, Stale)
        self.activation.end_unconfirmed(None if is_harmless else error)
        self._wake()

    def settle(self, result: int | StoreError) -> None:
        """Handle the result of the commit in flight: the new version, or an error."""
        if not isinstance(result, StoreError):
            self.confirm(result)
        elif self.sent is not None:
            self.sent.is_refused = not _may_have_committed(result)
            self.fail(result)

    def fail_as_stale(self) -> None:
        """Fail all turns, because another node has changed the row."""
        self.fail(Stale(f"another node has changed {self.activation.name}"))

    def raise_if_failed(self) -> None:
        """Raise `NotSaved` if a commit or check was not confirmed."""
        if self.failure is not None:
            raise self.not_saved()

    def not_saved(self, *, in_doubt: bool = False) -> NotSaved:
        """Return the `NotSaved` error for a turn that this gate cannot confirm."""
        outcome = "unknown" if in_doubt else "stale"
        if self.failure is None:
            return NotSaved("this entity has ended", outcome=outcome)
        return caused_by(self.failure, NotSaved, outcome=outcome)

    def _refuse(self, group: CommitGroup, error: NotSaved) -> None:
        for turn in group.turns:
            self.refuse_turn(turn, error)
        self.activation.runtime.drop_counts.drop("actor_ended", n=len(group.casts))

    def refuse_turn(self, turn: Turn, error: NotSaved) -> None:
        """Tell the caller of a turn that it is not confirmed; count a cast as lost."""
        activation, runtime = self.activation, self.activation.runtime
        turn.tell_observers(error)
        if turn.is_call and turn.record is not None:
            origin = typed("Origin", turn.origin)
            runtime.inbound_calls.fail(origin, turn.record, error)
            origin.wake()
        elif turn.is_cast:
            activation.dropped += 1
            runtime.drop_counts.drop("actor_ended", actor=activation.name)

    async def wait_for_ended(self) -> None:
        """Wait until the turns that have ended so far are confirmed or have failed."""
        last = self.waiting or self.sent
        while last is not None and last in (self.waiting, self.sent):
            await self.changed()

    async def wait_until_empty(self) -> None:
        """Wait until the gate holds no turn.

        Inside a turn use `wait_for_ended`, since arriving posts may keep the gate busy for ever.
        """
        while self.is_busy:
            await self.changed()

    async def wait_for_room(self) -> None:
        """Wait until the group for the next commit can take another turn."""
        while self.is_full:
            await self.changed()

    async def changed(self) -> None:
        """Wait until a commit or check begins or ends."""
        if self._waiters is None:
            self._waiters = trio.lowlevel.ParkingLot()
        await self._waiters.park()

    def _wake(self) -> None:
        if self._waiters is not None:
            self._waiters.unpark_all()
            self._waiters = None


def _may_have_committed(error: StoreError) -> bool:
    is_not_done = isinstance(error, StoreDown) and error.outcome == "not done"
    return not (is_not_done or isinstance(error, Stale))
