"""The `Log`s of a running entity. A turn's appends and trims commit with that turn.

The entity loads only the *head* of each log, which has its first and last entry number, and
numbers new entries itself. If another host changes a log, the entity's revision changes, so
a turn that has used stale numbers or entries cannot commit. A read does not wait for
earlier turns to commit. It takes their entries from memory, and only older entries from the
store.

For a key without stored state, the `init` turn is withheld from the commit, so its entries
may never be stored; see `creation`. Therefore a feed's snapshot does not see those entries,
and watchers get a new snapshot once they are committed.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.actors.logs import logs_of, refuse_renamed
from clusterkit.config import MIB
from clusterkit.errors import EncodeError
from clusterkit.errors.refused_input import SIZE, past_limit
from clusterkit.store.logs.rows import (
    ANCHORED,
    APPENDED,
    HEADS,
    MOVED,
    PAGE_BYTES,
    TRIMMED,
    Head,
    PageRequest,
    live_heads,
)
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from clusterkit.durable.activation import DurableActivation
    from clusterkit.durable.tables import Loaded
    from clusterkit.durable.turn import Turn
    from clusterkit.store.engine import Row

logger = logging.getLogger("clusterkit.entities")

MAX_APPENDS: Final = 100_000
MAX_BYTES: Final = 32 * MIB
"""The most entries and bytes that one turn may append. A larger commit could time out."""

_EMPTY: Final = Head(0, 1, 0)
_STATEMENTS: Final = (ANCHORED, APPENDED, MOVED, TRIMMED)


def load_logs(activation: DurableActivation, loaded: Loaded) -> Logs | None:
    """Return the logs of an entity that starts; None if its class has none.

    Raises:
        DecodeError: A log seems to be renamed.
    """
    cls, rows = type(activation.entity), live_heads(loaded.rows.get(HEADS, ()))
    declared = logs_of(cls)
    if not (rows or declared):
        return None
    refuse_renamed(cls, rows)
    heads = {row[0]: Head(*row[1:4]) for row in rows}
    for name in sorted(heads.keys() - declared.keys()):
        due = partial(activation.durables.throttle.due, activation.kind.name, name)
        if heads[name].length and (more := due()) is not None:
            log(
                logger,
                logging.WARNING,
                "log_unknown",
                entity=activation.name,
                log=name,
                entries=heads[name].length,
                remedy="its entries stay; declare the log again to read or trim them",
                **more,
            )
    return Logs(activation, heads, " ".join(declared)) if declared else None


class Logs:
    """The logs of one run of an entity, including the changes that are not committed yet.

    Args:
        heads: The stored heads by name.
        declared: The names of the logs of the class, for `refuse_renamed`.
    """

    __slots__ = (
        "_activation",
        "_at",
        "_declared",
        "_heads",
        "_renews_snapshots",
        "_unconfirmed",
    )

    def __init__(
        self, activation: DurableActivation, heads: dict[str, Head], declared: str
    ) -> None:
        self._activation = activation
        self._heads = heads
        self._declared = declared
        self._at = 0
        self._renews_snapshots = False
        # The entries that each uncommitted turn has appended.
        self._unconfirmed: dict[Turn, list[Row]] = {}

    def __repr__(self) -> str:
        return f"<Logs of {self._activation.name}>"

    def last_number(self, name: str) -> int:
        """Return the number of the last entry."""
        return self._head_for_turn_and_watch(name).last

    def append(self, name: str, data: bytes) -> int:
        """Add an entry, and return its number."""
        activation = self._activation
        turn = activation.writing_turn(activation.entity, f"self.{name}.append()")
        if turn.is_snapshot:
            # A snapshot's turn is always rolled back, so it must not see a new number.
            return self.last_number(name)
        entries, tables = self._register_turn(turn), activation.durables.tables
        require_room(activation.name, len(entries), turn.size + len(data))
        if (head := self._heads.get(name)) is None:
            head = _EMPTY._replace(generation=tables.database.rng.getrandbits(62))
            turn.add(ANCHORED, (head.generation,))
            self._store_state(turn)
        # The estimate of the store's time may go backwards.
        self._at = max(self._at, tables.now())
        entries.append((name, head.generation, head.last + 1, self._at, data))
        turn.add(APPENDED, entries[-1])
        self._set_head(turn, name, Head(head.generation, head.first, head.last + 1))
        return head.last + 1

    def trim(self, name: str, before: int) -> None:
        """Hide the entries below a number."""
        activation, head = self._activation, self._heads.get(name, _EMPTY)
        turn = activation.writing_turn(activation.entity, f"self.{name}.trim()")
        if (first := min(before, head.last + 1)) > head.first:
            self._register_turn(turn)
            turn.add(TRIMMED, (name, head.generation, head.first, first - 1))
            turn.after_commit(activation.durables.log_cleaner.wake)
            self._set_head(turn, name, head._replace(first=first))

    def clear(self, turn: Turn) -> None:
        """Empty all logs. The module `deletion` hides the entries that are already stored."""
        self._register_turn(turn).clear()
        self._heads = {}
        turn.rows = [row for row in turn.rows if row[0] not in _STATEMENTS]

    async def read(
        self, name: str, after: int | None, before: int | None, limit: int
    ) -> list[Row]:
        """Return the number, the time and the data of each entry of a page."""
        activation, head = self._activation, self._head_for_turn_and_watch(name)
        what = f"self.{name}.read()"
        turn = activation.open_turn(activation.entity, what)
        request = PageRequest(
            activation.kind.name, activation.key, name, after, before, limit
        )
        low, high = request.bounds()
        numbers = range(max(low, head.first), min(high, head.last) + 1)
        numbers = numbers[-limit:] if after is None else numbers[:limit]
        # Collect the uncommitted entries before the query, because a commit that is
        # confirmed during the query removes its entries from memory.
        rows = [
            row[2:]
            for entries in self._unconfirmed.values()
            for row in entries
            if row[1] == head.generation and row[2] in numbers
        ]
        if missing := len(numbers) - len(rows):
            # Give the query both bounds, since the latest trim may not be committed yet.
            request = request._replace(
                after=None if after is None else numbers[0] - 1,
                before=numbers[0] + missing,
                limit=missing,
            )
            read = partial(activation.durables.tables.read_log, request)
            stored = await turn.ask_store(what, read)
            is_cut = after is not None and len(stored) < missing
            rows = stored if is_cut else stored + rows
        return _first_page(rows[::-1])[::-1] if after is None else _first_page(rows)

    def _head_for_turn_and_watch(self, name: str) -> Head:
        """Return the head of a log, as the open turn may see it."""
        first, turn = self._activation.withheld, self._activation.turn
        if not (first and turn and turn.is_snapshot):
            return self._heads.get(name, _EMPTY)
        if name in self._heads and not self._renews_snapshots:
            self._renews_snapshots = True
            first.after_commit(self._renew_snapshots)
        return _EMPTY

    def _renew_snapshots(self) -> None:
        self._activation.outdate_feeds()

    def _register_turn(self, turn: Turn) -> list[Row]:
        """Register a turn that changes a log, for commit and rollback; return its entries."""
        if turn not in self._unconfirmed:
            self._unconfirmed[turn] = []
            turn.after_commit(partial(self._unconfirmed.pop, turn))
            turn.after_undo(partial(self._undo, turn, dict(self._heads)))
        return self._unconfirmed[turn]

    def _undo(self, turn: Turn, heads: dict[str, Head]) -> None:
        del self._unconfirmed[turn]
        self._heads = heads

    def _set_head(self, turn: Turn, name: str, head: Head) -> None:
        self._heads[name] = head
        turn.add(MOVED, (name, *head, self._declared))
        if self._activation.withheld is not None:
            # The withheld `init` may have created this log.
            self._store_state(turn)

    def _store_state(self, turn: Turn) -> None:
        """Make a turn write the state, since a row without state is swept as a tombstone."""
        state = self._activation.kept
        if turn.deleted is not None:
            turn.deleted = b""  # no state equals this, so the key exists again
        elif not state.is_unsaved:
            state.is_unsaved = True
            turn.after_undo(partial(setattr, state, "is_unsaved", False))  # noqa: FBT003


def require_room(entity: str, entries: int, size: int) -> None:
    """Raise if another append would exceed the limits of one turn.

    `entries` is how many entries the turn has appended so far. `size` is the turn's bytes,
    including the new entry.
    """
    if entries >= MAX_APPENDS or size > MAX_BYTES:
        raise past_limit(
            EncodeError(
                f"a turn of {entity} can append at most {MAX_APPENDS:,} entries and "
                f"{MAX_BYTES // MIB} MiB; post to self.ref, and append the rest in that turn"
            ),
            SIZE,
        )


def _first_page(rows: list[Row]) -> list[Row]:
    """Return the first rows, up to and including the row that reaches `PAGE_BYTES`."""
    size = 0
    for n, row in enumerate(rows, 1):
        if (size := size + len(row[2])) >= PAGE_BYTES:
            return rows[:n]
    return rows
