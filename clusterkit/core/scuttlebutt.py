"""Scuttlebutt reconciliation of the keys of all nodes.

Two nodes first compare hashes (see `bucket_hashes`). Only if these differ do they
exchange summaries of their copies, and then the changes that each lacks (see
`replica`).
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any, NamedTuple

from clusterkit.core.bucket_hashes import BUCKETS, BucketHashes, bucket_of
from clusterkit.core.replica import DELETED, NOTHING, Change, KeyReplica, Part, Summary

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping


class KeyUpdate(NamedTuple):
    """A change that readers see: a key of a node has a new value, or is `DELETED`."""

    name: str
    key: str
    value: Any


class Scuttlebutt:
    """One node's copies of the keys of all nodes.

    Args:
        name: This node, the only one whose keys are written here.
        cost: Returns the size of a change, in bytes.
        most: Bytes that the keys of one node may take; the owner keeps to it. A copy
            may have old and new values side by side while it is updated, so it may take
            twice as much. A part that would exceed that is refused.

    Attributes:
        hashes: Hashes of all copies.
        refused: Number of parts that were refused for their size.
    """

    def __init__(
        self,
        name: str,
        incarnation: int,
        cost: Callable[[Change], int],
        most: float = inf,
    ) -> None:
        self.name = name
        self.refused = 0
        self._cost = cost
        self._most = most
        self._replicas: dict[str, KeyReplica] = {name: KeyReplica(incarnation)}
        self.hashes = BucketHashes()
        self._hash(name)

    def __repr__(self) -> str:
        return f"<Scuttlebutt {self.name} nodes={len(self._replicas)}>"

    @property
    def own(self) -> KeyReplica:
        """This node's keys."""
        return self._replicas[self.name]

    def names(self) -> Iterator[str]:
        """Yield the nodes that there is a copy of, this node first."""
        return iter(self._replicas)

    def replica(self, name: str) -> KeyReplica | None:
        """Return the copy of a node's keys, or None if there is none."""
        return self._replicas.get(name)

    def write(self, key: str, value: Any) -> Change:
        """Set one of this node's keys, or delete it (`DELETED`)."""
        change = self.own.write(key, value)
        self._hash(self.name)
        return change

    def raise_floor(self, floor: int) -> None:
        """Drop this node's tombstones up to a version."""
        self.own.raise_floor(floor)
        self._hash(self.name)

    def forget(self, name: str) -> list[KeyUpdate]:
        """Remove the copy of a node's keys; return the deletions that readers see."""
        replica = self._replicas.pop(name)
        self.hashes.drop(name)
        return [KeyUpdate(name, change.key, DELETED) for change in replica]

    # Digests.

    def digest(self, buckets: Iterable[int] = range(BUCKETS)) -> dict[str, Summary]:
        """Return summaries of the copies of all nodes in some buckets."""
        wanted = frozenset(buckets)
        return {
            name: replica.summary
            for name, replica in self._replicas.items()
            if bucket_of(name) in wanted
        }

    # Updates.

    def delta(
        self, digest: Mapping[str, Summary], buckets: Iterable[int], room: int
    ) -> list[Part]:
        """Return the parts that a reader lacks, as far as there is room.

        The nodes that it lacks most of come first (the paper's scuttlebutt-depth). So
        no node's changes wait for ever behind those of another.

        Args:
            digest: Summaries of the reader's copies.
            buckets: The buckets that the digest covers. If it lacks a node of these
                buckets, the reader has no copy of it.
            room: Bytes that the parts may take together. A single change may be larger.
        """
        wanted = frozenset(buckets)
        lacking = {
            name: known
            for name, replica in self._replicas.items()
            if bucket_of(name) in wanted
            and (known := digest.get(name, NOTHING)) != replica.summary
        }
        return self.parts_for(lacking, room)

    def parts_for(self, lacking: Mapping[str, Summary], room: int) -> list[Part]:
        """Return the parts that complete a reader's copies, as far as there is room.

        Args:
            lacking: Summaries of the copies that may be incomplete.
            room: As for `delta`.
        """
        behind = [
            (self._replicas[name], name, known)
            for name, known in lacking.items()
            if name in self._replicas
        ]
        behind.sort(key=lambda row: _distance(row[0].summary, row[2]), reverse=True)
        parts = []
        for replica, name, known in behind:
            if room <= 0:
                break
            part = replica.part_for(name, known, room, self._cost)
            if part is not None:
                parts.append(part)
                room -= sum(map(self._cost, part.changes)) + len(name)
        return parts

    def wants(self, digest: Mapping[str, Summary]) -> dict[str, Summary]:
        """Return summaries of this node's copies that are behind a peer's digest."""
        found = {}
        for name, theirs in digest.items():
            replica = self._replicas.get(name)
            ours = NOTHING if replica is None else replica.summary
            if theirs.extent > ours.extent and name != self.name:
                found[name] = ours
        return found

    def contested(self, digest: Mapping[str, Summary]) -> dict[str, Summary]:
        """Return summaries of copies that are as recent as a peer's, but not equal.

        One of the two nodes has received a false update.
        """
        return {
            name: ours
            for name, theirs in digest.items()
            if (replica := self._replicas.get(name)) is not None
            and (ours := replica.summary).extent == theirs.extent
            and ours != theirs
            and name != self.name
        }

    def take(self, parts: Iterable[Part]) -> list[KeyUpdate]:
        """Apply parts from a peer; return the changes that readers see.

        A part about this node itself is not applied. If it claims a later state than
        this node has written, the node continues above that.
        """
        news = []
        for part in parts:
            if part.name == self.name:
                extent = part.incarnation, part.version, part.floor
                self.defend(Summary(*extent, self.own.check))
            else:
                changes = self._take_of_other(part)
                news += [KeyUpdate(part.name, key, value) for key, _, value in changes]
        return news

    def _take_of_other(self, part: Part) -> list[Change]:
        replica = self._replicas.get(part.name)
        if replica is None:
            replica = KeyReplica()
        if not replica.fits(part):
            return []
        if self._is_excessive(replica, part):
            self.refused += 1
            return []
        changes = replica.take(part)
        self._replicas[part.name] = replica
        self._hash(part.name)
        return changes

    def _is_excessive(self, replica: KeyReplica, part: Part) -> bool:
        fresh = {change.key for change in part.changes}
        kept = (c for c in replica if c.key not in fresh) if part.since else ()
        return sum(map(self._cost, (*part.changes, *kept))) > 2 * self._most

    def defend(self, claimed: Summary) -> bool:
        """Continue above a peer's claim about this node's keys, if it is a later one.

        Args:
            claimed: What the peer has of this node's keys.

        Returns:
            Whether the claim was later.
        """
        if not self.own.is_below(claimed):
            return False
        self.own.outgrow(claimed)
        self._hash(self.name)
        return True

    def _hash(self, name: str) -> None:
        self.hashes.put(name, *self._replicas[name].summary)


def _distance(ours: Summary, theirs: Summary) -> tuple[int, int]:
    """Return how far a copy is behind: in another incarnation, or by versions."""
    if theirs.incarnation != ours.incarnation:
        return (1, ours.version)
    return (0, ours.version - theirs.version)
