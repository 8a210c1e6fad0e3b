"""`Keys`: the idempotency keys of one entity. Each has a row, with its digest and answer.

Only their ids stay in memory, and only while they are few. So a new key needs no read at
a small entity, and one read serves all keys in the mailbox of a large one.
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from clusterkit.entities.durable.answers.ticket import head_of
from clusterkit.entities.durable.parts import ANSWERED, KNOWN_KEYS

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from clusterkit.entities.durable.activation import DurableActivation
    from clusterkit.entities.durable.turn import Turn

MAX_KNOWN: Final = 1024
"""Keys from which on an entity reads, and no longer keeps their ids."""

LOOK_AHEAD: Final = 1000
"""Messages in the mailbox whose keys one read looks up."""


class Keys:
    """The idempotency keys of one run of an entity.

    Args:
        activation: The entity.
        loaded: The ids that its load has returned.
    """

    __slots__ = ("_activation", "_known", "_read", "_unconfirmed")

    def __init__(self, activation: DurableActivation, loaded: Iterable[str]) -> None:
        self._activation = activation
        known = set(loaded)
        self._known = known if len(known) < KNOWN_KEYS else None  # all ids, or None
        self._read: dict[str, bytes | None] = {}
        self._unconfirmed: dict[str, bytes] = {}

    def __repr__(self) -> str:
        return f"<Keys known={'no' if self._known is None else len(self._known)}>"

    async def find(self, key: str) -> bytes | None:
        """Return the data of a key; None if it is new.

        Raises:
            StoreError: The read has failed.
        """
        row_id = _id(key)
        if row_id in self._unconfirmed:
            return self._unconfirmed[row_id]
        if self._needs_read(row_id) and row_id not in self._read:
            await self._look_up([row_id, *self._waiting()])
        data = self._read.get(row_id)
        if not self._activation.mailbox.queue:
            self._read = {}
        return data

    def reserve(self, key: str, data: bytes) -> None:
        """Let `find` return data for a new key while its handler runs."""
        self._unconfirmed[_id(key)] = data

    def release(self, key: str) -> None:
        """Take back `reserve`."""
        del self._unconfirmed[_id(key)]

    def add(self, turn: Turn, key: str, expires: int, data: bytes) -> None:
        """Let the row of a new key join the commit of a turn."""
        row_id = _id(key)
        turn.add(ANSWERED, (row_id, expires, data))
        self._unconfirmed[row_id] = data
        turn.after_commit(partial(self._unconfirmed.pop, row_id))
        self._read.pop(row_id, None)
        if self._known is not None:
            self._known.add(row_id)
            if len(self._known) >= MAX_KNOWN:
                self._known = None

    def _needs_read(self, row_id: str) -> bool:
        """Return whether to ask the store. It would miss a key whose commit is under way."""
        may_exist = self._known is None or row_id in self._known
        return may_exist and row_id not in self._unconfirmed

    def _waiting(self) -> Iterator[str]:
        """Yield the ids of the keys in the mailbox that need a read."""
        for record, *_ in islice(self._activation.mailbox.queue, LOOK_AHEAD):
            head = head_of(record)
            if head and head.key is not None and self._needs_read(_id(head.key)):
                yield _id(head.key)

    async def _look_up(self, ids: list[str]) -> None:
        activation, found = self._activation, dict[str, bytes | None].fromkeys(ids)
        tables = activation.durables.tables
        rows = await tables.read_keys(activation.kind.name, activation.key, list(found))
        now = tables.now()
        self._read = found | {
            row_id: data for row_id, expires, data in rows if expires > now
        }


def _id(key: str) -> str:
    return "k" + key
