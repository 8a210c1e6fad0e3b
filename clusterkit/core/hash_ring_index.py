"""The sorted positions of a hash ring, for lookups by binary search.

A *point* is a position as bytes, with the newline that base64 encoding adds. In a
`RingIndex` the points ascend strictly, and `owners[i]` owns `points[i]`. The index
depends only on the members and their weights, not on the order in which they were
added.
"""

from __future__ import annotations

from binascii import b2a_base64
from bisect import bisect_left
from functools import lru_cache
from hashlib import sha256
from itertools import repeat
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Container, Mapping

    from clusterkit.names import NodeInfo

    Members = Mapping[str, tuple[NodeInfo, int]]
    """A map from node ids to nodes and their weights."""

CACHED_NODES = 1024
CACHED_WEIGHT = 1024
"""The points of up to `CACHED_NODES` nodes are cached, if a node has at most
`CACHED_WEIGHT` of them. That takes 12 MB with 128 points each, and 92 MB with
`CACHED_WEIGHT` each. All rings of a process share the cache, so removing a node or
changing its address hashes nothing."""

REBUILD_SHARE = 4
"""If more than a quarter of the points change, sorting all of them is faster than
inserting the changes into the sorted list."""


def point_of(key: str | bytes) -> bytes:
    """Return the point of `key`: its SHA-256 in base64, with a newline.

    All points have the same length, so the newline does not affect their order.
    Encoding without it would take longer.
    """
    data = key.encode() if isinstance(key, str) else key
    return b2a_base64(sha256(data).digest())


def point_text(point: bytes) -> str:
    """Return a point as text, without its newline."""
    return point[:-1].decode()


def node_points(id: str, weight: int) -> tuple[bytes, ...]:
    """Return the points of a node: the hashes of `id_1` to `id_weight`."""
    if weight > CACHED_WEIGHT:
        return _hash_points(id, weight)
    return _remembered_points(id, weight)


def _hash_points(id: str, weight: int) -> tuple[bytes, ...]:
    # Hashing the id once, and copying the hash for each suffix, saves a tenth of the
    # time.
    begun = sha256(id.encode())
    points: list[bytes] = []
    for suffix in _suffixes(weight):
        hashed = begun.copy()
        hashed.update(suffix)
        points.append(b2a_base64(hashed.digest()))
    return tuple(points)


_remembered_points = lru_cache(CACHED_NODES)(_hash_points)


@lru_cache(4)
def _suffixes(weight: int) -> tuple[bytes, ...]:
    # Most nodes of a ring have the same weight. Formatting the suffixes for each of
    # them would be a quarter of the time that it takes to build a ring.
    return tuple([b"_%d" % k for k in range(1, weight + 1)])


class RingIndex:
    """The sorted points of one set of members, with their owners; immutable.

    `owners[bisect_right(points, p)]` owns the first point after `p`. The first owner is
    repeated at the end of `owners`, so that this holds after the last point as well. An
    index without points has no owners.
    """

    __slots__ = ("members", "owners", "points")

    def __init__(
        self, members: Members, points: list[bytes], owners: list[NodeInfo]
    ) -> None:
        self.members = members
        self.points = points
        self.owners = owners + owners[:1]

    @classmethod
    def build(cls, members: Members) -> RingIndex:
        """Return the index of `members`, with all their points sorted."""
        owner_of = _owner_of(members)
        points = sorted(owner_of)
        return cls(members, points, [owner_of[point] for point in points])

    def derive(self, members: Members) -> RingIndex:
        """Return the index of `members`, reusing this one if they differ little.

        That takes time in proportion to the points that differ, plus one copy of the
        list.
        """
        gone = _difference(self.members, members)
        come = _difference(members, self.members)
        if not gone and not come:
            return self
        weights = sum([weight for _, weight in (*gone.values(), *come.values())])
        if weights * REBUILD_SHARE > len(self.points):
            return self.build(members)
        return self._splice(
            members, {**dict.fromkeys(_owner_of(gone)), **_owner_of(come)}
        )

    def _splice(
        self, members: Members, edits: dict[bytes, NodeInfo | None]
    ) -> RingIndex:
        """Return the index with changed points.

        Args:
            members: The members after the change.
            edits: The new owner of each changed point, or None to remove the point.
        """
        points: list[bytes] = []
        owners: list[NodeInfo] = []
        done = 0
        for point in sorted(edits):
            here = bisect_left(self.points, point, done)
            points += self.points[done:here]
            owners += self.owners[done:here]
            owner = edits[point]
            if owner is not None:
                points.append(point)
                owners.append(owner)
            is_here = here < len(self.points) and self.points[here] == point
            done = here + is_here
        points += self.points[done:]
        owners += self.owners[done : len(self.points)]
        return RingIndex(members, points, owners)

    def walk(
        self, start: int, step: int, n: int, without: Container[str] = ()
    ) -> tuple[NodeInfo, ...]:
        """Return distinct owners along the circle, in the order in which they occur.

        Args:
            start: Index of the first point; -1 and `len(points)` are allowed.
            step: 1 for clockwise, -1 for anticlockwise.
            n: Number of owners. There are fewer if the walk comes full circle first.
            without: Ids of owners to leave out.
        """
        owners, size = self.owners, len(self.points)
        found: dict[str, NodeInfo] = {}
        for index in range(start, start + step * size, step):
            if len(found) == n:
                break
            owner = owners[index % size]
            if owner.id not in without:
                found[owner.id] = owner
        return tuple(found.values())


EMPTY = RingIndex({}, [], [])
"""The index of a ring without nodes."""


def differ_little(members: Members, others: Members) -> bool:
    """Return whether so few nodes differ that `derive` is likely to reuse an index."""
    return len(members.items() ^ others.items()) * REBUILD_SHARE < len(members)


def _owner_of(members: Members) -> dict[bytes, NodeInfo]:
    owner_of: dict[bytes, NodeInfo] = {}
    for name, (node, weight) in members.items():
        owner_of.update(zip(node_points(name, weight), repeat(node)))
    return owner_of


def _difference(members: Members, others: Members) -> Members:
    return {name: m for name, m in members.items() if others.get(name) != m}
