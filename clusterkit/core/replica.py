"""One node's published keys: a versioned copy, and the updates between copies.

From R. van Renesse, D. Dumitriu, V. Gough, C. Thomas, "Efficient Reconciliation and
Flow Control for Anti-Entropy Protocols", LADIS 2008 (scuttlebutt). Each node owns a map
of keys, and each write gets the next version of the map. Changes are sent in the order
of their versions and without a gap. So a copy at version 7 has every change up to 7 and
none after it, and one number says what it lacks.

The paper leaves three things open:

- Versions count within an *incarnation*, which is one run of the owner's process. A
  later incarnation replaces everything from earlier ones. So a restart neither loses
  the writes after it nor brings back those before it.
- Deleting a key leaves a *tombstone*, which has a version like any write. When the
  owner drops old tombstones, it sets the *floor* to the highest of their versions. A
  copy below the floor may have missed deletions. So it receives everything again, and
  drops the keys that are not included (chitchat's rule).
- If a peer claims a later state of a node's keys than the node itself has written, the
  node continues above that claim. So only the owner decides what its keys are, whatever
  an outdated or malicious peer sends.
"""

from __future__ import annotations

from hashlib import blake2b
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.core.validation import MAX_INCARNATION

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


MAX_VERSION: Final = 2**62
"""Highest version accepted from a peer."""

MAX_CHANGES: Final = 1_000
"""Largest number of changes in one part. An owner has no more keys, tombstones
included."""


class Deleted:
    """The value of a key that was deleted."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "DELETED"


DELETED: Final = Deleted()


class Change(NamedTuple):
    """The latest write of a key: its version, and its value in bytes or `DELETED`."""

    key: str
    version: int
    value: Any


class Summary(NamedTuple):
    """What a copy has: everything of an incarnation up to a version.

    Two copies with the same incarnation, version and floor have the same contents,
    unless a peer has lied. Then their `check` differs, and only the owner knows which
    one is right.
    """

    incarnation: int
    version: int
    floor: int
    check: int = 0

    @property
    def extent(self) -> tuple[int, int, int]:
        """Incarnation, version and floor, without the hash of the contents."""
        return self[:3]


NOTHING: Final = Summary(0, 0, 0)


class Part(NamedTuple):
    """An update for a copy of one node's keys.

    Attributes:
        name: The node that owns the keys.
        incarnation: Its incarnation.
        since: Version that the reader's copy has already, as far as the sender knows.
        version: Version that the copy has after the update.
        floor: The owner's floor, as far as the sender knows.
        changes: The changes after `since` up to `version`, in the order of their
            versions.
    """

    name: str
    incarnation: int
    since: int
    version: int
    floor: int
    changes: list[Change]


class KeyReplica:
    """A copy of one node's keys; at the owner, the original.

    Attributes:
        incarnation: Incarnation of the owner; 0 if nothing is known.
        version: Version up to which the copy is complete.
        floor: Version up to which tombstones have been dropped.
        check: Hash of all entries.
    """

    __slots__ = ("_entries", "check", "floor", "incarnation", "version")

    def __init__(self, incarnation: int = 0) -> None:
        self.incarnation = incarnation
        self.version = 0
        self.floor = 0
        self._clear()

    def __repr__(self) -> str:
        return f"<KeyReplica {self.incarnation}.{self.version} keys={len(list(self))}>"

    def __len__(self) -> int:
        """Return the number of entries, tombstones included."""
        return len(self._entries)

    def __iter__(self) -> Iterator[Change]:
        """Yield the latest write of each key, oldest first, without tombstones."""
        changes = tuple(self._entries.values())  # another thread may iterate
        return (c for c in changes if c.value is not DELETED)

    @property
    def summary(self) -> Summary:
        """What this copy has."""
        return Summary(self.incarnation, self.version, self.floor, self.check)

    def get(self, key: str) -> Change | None:
        """Return the latest write of a key, or None if it is absent or deleted."""
        change = self._entries.get(key)
        return None if change is None or change.value is DELETED else change

    def tombstones(self) -> Iterator[Change]:
        """Yield the tombstones, oldest first."""
        return (c for c in self._entries.values() if c.value is DELETED)

    # For the owner.

    def write(self, key: str, value: Any) -> Change:
        """Set a key, or delete it (`DELETED`), with the next version."""
        self.version += 1
        change = Change(key, self.version, value)
        self._put(change)
        return change

    def raise_floor(self, floor: int) -> None:
        """Drop the tombstones up to a version.

        Args:
            floor: The version: at least the present floor, and at most `version`.
        """
        self.floor = floor
        for change in list(self.tombstones()):
            if change.version <= floor:
                self._drop(change.key)

    def is_below(self, claimed: Summary) -> bool:
        """Return whether a peer claims a later state than the owner has.

        Claims of the last incarnation that leave no room above them do not count. They
        do no harm, since keys of that incarnation are accepted only from the owner
        (`StateStore`).

        Args:
            claimed: What the peer has of this node's keys.
        """
        if claimed.incarnation != self.incarnation:
            return claimed.incarnation > self.incarnation
        more = claimed.version > self.version or claimed.floor > self.floor
        more |= claimed.extent == self.summary.extent and claimed.check != self.check
        no_room = self.incarnation >= MAX_INCARNATION and _is_high(claimed)
        return more and not no_room

    def outgrow(self, claimed: Summary) -> None:
        """Continue above a peer's claim, and write all keys again.

        Every copy then receives everything again.

        Args:
            claimed: What the peer has of this node's keys.
        """
        kept = list(self)
        self._clear()
        if claimed.incarnation > self.incarnation or _is_high(claimed):
            self.incarnation = min(claimed.incarnation + 1, MAX_INCARNATION)
            self.version = self.floor = 0
        if claimed.incarnation == self.incarnation and not _is_high(claimed):
            self.version = max(self.version, claimed.version, claimed.floor) + 1
            self.floor = self.version
        for change in kept:
            self.write(change.key, change.value)

    # For copies.

    def part_for(
        self, name: str, known: Summary, room: int, cost: Callable[[Change], int]
    ) -> Part | None:
        """Return the changes that a reader's copy lacks, or None if there are none.

        Args:
            name: The node that owns the keys.
            known: What the reader's copy has.
            room: Bytes that the changes may take together. A single change is returned
                even if it is larger.
            cost: Returns the size of a change, in bytes.
        """
        since = known.version
        if known.incarnation > self.incarnation or not self.incarnation:
            return None
        if known.incarnation < self.incarnation or known.floor < self.floor > since:
            since = 0  # another incarnation, or missed deletions: send everything
        elif since >= self.version and known.floor >= self.floor:
            return None
        changes, version = self.changes_after(since), max(since, self.version)
        for index, change in enumerate(changes):
            room -= cost(change)
            if room < 0 < index or index == MAX_CHANGES:
                del changes[index:]
                version = changes[-1].version
                break
        return Part(name, self.incarnation, since, version, self.floor, changes)

    def changes_after(self, since: int) -> list[Change]:
        """Return the latest write of each key that was written after a version."""
        newest_first = takewhile(
            lambda change: change.version > since, reversed(self._entries.values())
        )
        return list(newest_first)[::-1]

    def fits(self, part: Part) -> bool:
        """Return whether a part can be applied: no change before it is missing."""
        if part.incarnation != self.incarnation:
            return part.incarnation > self.incarnation and part.since == 0
        if part.floor < self.floor > self.version:
            # This copy is receiving everything again. The sender has a lower floor, so
            # it may still have keys that were deleted since, and those deletions are
            # never sent again.
            return False
        if part.floor > self.floor and part.floor > self.version:
            return part.since == 0
        return part.since <= self.version

    def take(self, part: Part) -> list[Change]:
        """Apply a part; return the changes that a reader sees, in order.

        A part that is outdated or does not fit changes nothing.
        """
        if part.incarnation < self.incarnation or not self.fits(part):
            return []
        if (
            part.incarnation > self.incarnation
            or self.floor < part.floor > self.version
        ):
            return self._begin_anew(part)
        visible = [
            c for c in part.changes if c.version > self.version and self._is_visible(c)
        ]
        for change in part.changes:
            if change.version > self.version:
                self._put(change)
        self.version = max(self.version, part.version)
        if part.floor > self.floor:
            self.raise_floor(part.floor)
        return visible

    def _begin_anew(self, part: Part) -> list[Change]:
        """Replace everything by the contents of a part; return the changes."""
        before = self._entries
        self._clear()
        for change in part.changes:
            self._put(change)
        self.incarnation, self.version = part.incarnation, part.version
        self.floor = part.floor
        gone = [
            Change(change.key, part.version, DELETED)
            for change in before.values()
            if change.value is not DELETED and self.get(change.key) is None
        ]
        return gone + [
            change for change in self if not _has(before.get(change.key), change.value)
        ]

    def _is_visible(self, change: Change) -> bool:
        """Return whether readers see a change; deleting an absent key is invisible."""
        return change.value is not DELETED or self.get(change.key) is not None

    def _put(self, change: Change) -> None:
        self._drop(change.key)
        self._entries[change.key] = change
        self.check ^= _fingerprint(change)

    def _drop(self, key: str) -> None:
        before = self._entries.pop(key, None)
        if before is not None:
            self.check ^= _fingerprint(before)

    def _clear(self) -> None:
        # In the order of versions, because every write is added at the end.
        self._entries: dict[str, Change] = {}
        self.check = 0


def _fingerprint(change: Change) -> int:
    """Return a hash of a change: 8 bytes as an integer."""
    key, version, value = change
    written = b"" if value is DELETED else b"=" + value
    data = key.encode() + b"\0" + version.to_bytes(8, "big") + written
    return int.from_bytes(blake2b(data, digest_size=8).digest(), "big")


def _has(change: Change | None, value: Any) -> bool:
    return change is not None and change.value == value


def _is_high(claimed: Summary) -> bool:
    """Return whether a claim leaves little room above it in its incarnation."""
    return max(claimed.version, claimed.floor) > MAX_VERSION // 2
