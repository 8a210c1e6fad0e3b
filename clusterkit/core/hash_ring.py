"""Consistent hashing: which nodes own a key.

`HashRing` is an immutable value. Members and weights come from the gossip ring
(`core.ring.membership`), which publishes them as a `HashRing`. Every node has one
address and one weight, and all its positions follow from its id and weight.

A key belongs to the member with the next position after the key's hash. A new address moves
no key. A higher weight makes the shares more even. With 100 equal members, each should own
1 % of the keys:

| weight | largest share | smallest share |
|---|---|---|
| 3 | 2.84 % | 0.14 % |
| 16 | 1.72 % | 0.54 % |
| 128 | 1.25 % | 0.79 % |
| 512 | 1.11 % | 0.91 % |
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Mapping
from typing import Any, TypeVar, overload

from clusterkit.config import DEFAULT_PFACTOR, DEFAULT_WEIGHT
from clusterkit.core.hash_ring_index import (
    EMPTY,
    RingIndex,
    differ_little,
    point_of,
    point_text,
)
from clusterkit.core.hash_ring_validation import (
    check_number,
    check_weight,
    id_of,
    node_of,
    read_weights,
)
from clusterkit.errors import RingError
from clusterkit.names import NodeInfo

Default = TypeVar("Default")


class HashRing:
    """An immutable consistent-hashing ring: nodes, and the owners of every key.

    Each node has as many positions on a circle as its weight. A key belongs to the node
    with the first position after the key's own (Karger et al., 1997). Position k of a
    node, counted from 1, is the SHA-256 of `id_k`; a key's position is the SHA-256 of
    its bytes. Positions are written in base64 and ordered as text. Only the id decides
    where a node is placed, not its address.

    Every operation returns a new ring, or the same ring if nothing changed. Positions
    are sorted at the first lookup. Similar rings that were made from one another share
    that work, and only their differences are inserted. So a chain of inserts is cheap,
    and so is one insert between lookups.

        >>> ring = HashRing(rfactor=3)
        >>> for port, name in enumerate(["foo", "bar", "baz"], 7022):
        ...     ring = ring.insert(f"{name}@127.0.0.1:{port}")
        >>> ring
        <HashRing 3 nodes, 9 positions, rfactor 3, pfactor 2>
        >>> str(ring.find("user:1"))
        'baz@127.0.0.1:7024'
        >>> [node.id for node in ring.range_next("user:1")]
        ['baz', 'bar', 'foo']

    A *node* argument is a `NodeInfo` or text `id@host:port`. Parameters called `id`, and
    that of `remove`, accept the bare id as well. If you pass a `NodeInfo`, only its id is
    validated.

    Args:
        rfactor: Weight of a node that is inserted without one. With 128 and equal
            weights the fullest of 100 nodes has 1.24 times the mean load; with 3 it has
            3.3 times.
        pfactor: Number of neighbours that hold a copy. By default `range_next` returns
            `pfactor` + 1 owners, and `next` and `prev` return `pfactor` neighbours. 0
            means no copies.

    Raises:
        ValueError: `rfactor` is not an integer from 1 to `MAX_WEIGHT`, or `pfactor` is
            not an integer of at least 0.

    Guarantees:
        Two rings that compare equal give every key the same owners, on every machine,
        whatever the order in which nodes were inserted. Adding a node to a ring of n
        equal ones moves about 1/(n+1) of the keys, all of them to the new node.
        Removing a node moves only its own keys.
    """

    __slots__ = ("_base", "_index", "_members", "_pfactor", "_rfactor")

    _members: Mapping[str, tuple[NodeInfo, int]]
    _index: RingIndex | None
    _base: HashRing | None  # the ring from whose index this one's may be derived

    def __init__(
        self, rfactor: int = DEFAULT_WEIGHT, pfactor: int = DEFAULT_PFACTOR
    ) -> None:
        self._rfactor = check_weight(rfactor, "rfactor")
        if type(pfactor) is not int or pfactor < 0:
            raise ValueError(
                f"pfactor must be an integer of at least 0, not {pfactor!r}"
            )
        self._pfactor = pfactor
        self._members = {}
        self._index = None
        self._base = None

    @classmethod
    def of(
        cls,
        nodes: Iterable[NodeInfo | str] | Mapping[NodeInfo, int] | Mapping[str, int],
        rfactor: int = DEFAULT_WEIGHT,
        pfactor: int = DEFAULT_PFACTOR,
    ) -> HashRing:
        """Return a ring of `nodes`, as if they were inserted one by one.

            >>> HashRing.of(["a@host:1", "b@host:2"], rfactor=3).weights()
            {'a': 3, 'b': 3}
            >>> HashRing.of({"a@host:1": 5, "b@host:2": 1}).weights()
            {'a': 5, 'b': 1}

        Args:
            nodes: The nodes, or a map of nodes to weights.
            rfactor: As for the class.
            pfactor: As for the class.

        Raises:
            ValueError: As for the class and `insert`.
        """
        ring: HashRing = cls(rfactor, pfactor)
        weights = nodes if isinstance(nodes, Mapping) else dict.fromkeys(nodes, rfactor)
        members: dict[str, tuple[NodeInfo, int]] = {}
        for node, weight in weights.items():
            info = node_of(node)
            members.setdefault(info.id, (info, check_weight(weight)))
        ring._members = members
        return ring

    def insert(self, node: NodeInfo | str, weight: int | None = None) -> HashRing:
        """Add a node; change nothing if its id is present, even at another address.

        Args:
            node: The node.
            weight: Its number of positions, 1 to `MAX_WEIGHT`; None for `rfactor`.

        Raises:
            ValueError: The weight is not an integer in that range, or the node is not
                valid.
        """
        info = node_of(node)
        member = info, check_weight(self._rfactor if weight is None else weight)
        if info.id in self._members:
            return self
        return self._with({**self._members, info.id: member})

    def update(self, node: NodeInfo | str, weight: int | None = None) -> HashRing:
        """Set the address and weight of a node, and add the node if it is absent.

        Args:
            node: The node.
            weight: Its number of positions, 1 to `MAX_WEIGHT`. None keeps the present
                number; for a new node it means `rfactor`.

        Raises:
            ValueError: As for `insert`.
        """
        info = node_of(node)
        known = self._members.get(info.id)
        if weight is None:
            weight = self._rfactor if known is None else known[1]
        member = info, check_weight(weight)
        if member == known:
            return self
        return self._with({**self._members, info.id: member})

    def remove(self, node: NodeInfo | str) -> HashRing:
        """Remove `node` by its id; change nothing if it is absent."""
        gone = id_of(node)
        if gone not in self._members:
            return self
        return self._with({n: m for n, m in self._members.items() if n != gone})

    def merge(self, other: HashRing) -> HashRing:
        """Return the union of both rings' positions.

        A node that is in both rings gets the greater of its two weights, and the
        address it has in this ring. So a merge never lowers a weight and never removes
        a node; it cannot be used to agree on members. `rfactor` and `pfactor` are those
        of this ring.

        Args:
            other: Another ring.

        Guarantees:
            Associative and idempotent. Commutative if no node has different addresses
            in the two rings.
        """
        members = dict(self._members)
        for name, theirs in other._members.items():
            ours = members.get(name)
            if ours is None:
                members[name] = theirs
            elif ours[1] < theirs[1]:
                members[name] = ours[0], theirs[1]
        return self if members == self._members else self._with(members)

    def intersect(self, other: HashRing) -> HashRing:
        """Return the positions that are in both rings, with the addresses of `other`.

        A node gets the lesser of its two weights. `rfactor` and `pfactor` are those of
        this ring.
        """
        members: dict[str, tuple[NodeInfo, int]] = {}
        for name, ours in self._members.items():
            theirs = other._members.get(name)
            if theirs is not None:
                members[name] = theirs[0], min(ours[1], theirs[1])
        return self if members == self._members else self._with(members)

    @overload
    def get(self, id: NodeInfo | str, default: None = None) -> NodeInfo | None: ...
    @overload
    def get(self, id: NodeInfo | str, default: Default) -> NodeInfo | Default: ...
    def get(self, id: NodeInfo | str, default: object = None) -> object:
        """Return the node `id` as the ring has it, or `default` if it is absent."""
        member = self._members.get(id_of(id))
        return default if member is None else member[0]

    def is_defined(self, id: NodeInfo | str) -> bool:
        """Return whether the ring has a node `id`; the same as `id in ring`."""
        return id_of(id) in self._members

    def weight(self, id: NodeInfo | str) -> int | None:
        """Return the number of positions of node `id`, or None if it is absent."""
        member = self._members.get(id_of(id))
        return None if member is None else member[1]

    def weights(self) -> dict[str, int]:
        """Return a map from node ids to numbers of positions."""
        return {name: self._members[name][1] for name in sorted(self._members)}

    def nodes(self) -> tuple[NodeInfo, ...]:
        """Return all nodes, ordered by id."""
        return tuple([self._members[name][0] for name in sorted(self._members)])

    @property
    def rfactor(self) -> int:
        """Weight of a node that is inserted without one."""
        return self._rfactor

    @property
    def pfactor(self) -> int:
        """Number of neighbours that hold copies of a node's keys."""
        return self._pfactor

    def find(self, key: str | bytes) -> NodeInfo:
        """Return the node that owns `key`, whether or not it is running.

        `ClusterNode.owner` returns a node that is alive.

        Args:
            key: Any bytes; text is encoded as UTF-8.

        Raises:
            RingError: The ring is empty.
        """
        index = self._index or self._sort()
        try:
            return index.owners[bisect_right(index.points, point_of(key))]
        except IndexError:
            raise RingError("the ring is empty: insert a node first") from None

    def range_next(
        self, key: str | bytes, n: int | None = None, *, without: Collection[str] = ()
    ) -> tuple[NodeInfo, ...]:
        """Return the nodes that own `key`, most preferred first.

        Walk clockwise from the key and collect the first `n` *distinct* nodes. A node
        counts once, however many of its positions are on the way.

        Args:
            key: Any bytes; text is encoded as UTF-8.
            n: Number of nodes; None for `pfactor` + 1.
            without: Ids of nodes to pass over, such as those that are down.

        Returns:
            `n` nodes, or all nodes if the ring has fewer. The first is `find(key)`,
            unless that is passed over.

        Raises:
            ValueError: `n` is not an integer of at least 1.
        """
        wanted = self._pfactor + 1 if n is None else check_number(n)
        index = self._index or self._sort()
        start = bisect_right(index.points, point_of(key))
        left = len(self._members) - len(without)
        if wanted > left:
            # Count exactly: a walk that looks for more nodes than there are would visit
            # every position.
            left = len(self._members.keys() - set(without))
        return index.walk(start, 1, min(wanted, left), without)

    def range_prev(
        self, key: str | bytes, n: int | None = None
    ) -> tuple[NodeInfo, ...]:
        """Return the nodes before `key`, nearest first: `range_next` mirrored.

        The walk is anticlockwise and starts at the last position before the key's own.

        Raises:
            ValueError: `n` is not an integer of at least 1.
        """
        wanted = self._pfactor + 1 if n is None else check_number(n)
        index = self._index or self._sort()
        start = bisect_left(index.points, point_of(key)) - 1
        return index.walk(start, -1, min(wanted, len(self._members)))

    def next(self, id: NodeInfo | str, n: int | None = None) -> tuple[NodeInfo, ...]:
        """Return the neighbours of a node, clockwise from its first position.

        Args:
            id: The node.
            n: Number of neighbours; None for `pfactor`.

        Returns:
            `n` distinct other nodes, or all others if there are fewer. An empty tuple
            if the ring has no node `id`.

        Raises:
            ValueError: `n` is not an integer of at least 1.
        """
        return self._neighbours(id_of(id), n, 1)

    def prev(self, id: NodeInfo | str, n: int | None = None) -> tuple[NodeInfo, ...]:
        """Return the neighbours of a node, anticlockwise: `next` mirrored.

        Raises:
            ValueError: `n` is not an integer of at least 1.
        """
        return self._neighbours(id_of(id), n, -1)

    def positions(self) -> tuple[tuple[str, NodeInfo], ...]:
        """Return all positions with their nodes, in ascending order.

        >>> from clusterkit.core import HashRing
        >>> HashRing(rfactor=1).insert("foo@127.0.0.1:7022").positions()[0][0]
        'kzMt7C+SJZbxNQmrL3vhpfJ+a0RgPiGlRhrxwS57RWI='
        """
        index = self._index or self._sort()
        return tuple(zip(map(point_text, index.points), index.owners, strict=False))

    def size(self) -> int:
        """Return the number of positions; the same as `len(ring)`."""
        return sum([weight for _, weight in self._members.values()])

    def number_nodes(self) -> int:
        """Return the number of nodes."""
        return len(self._members)

    def to_json(self) -> dict[str, Any]:
        """Return `{"rfactor": …, "pfactor": …, "tree": [{"key", "value"}, …]}`.

        `tree` lists the positions in ascending order: the key is the position, the
        value is its node.
        """
        tree = [{"key": k, "value": node.to_json()} for k, node in self.positions()]
        return {"rfactor": self._rfactor, "pfactor": self._pfactor, "tree": tree}

    @classmethod
    def from_json(cls, value: object) -> HashRing:
        """Return the ring that `to_json` wrote.

        The positions may be in any order. Unknown fields are ignored.

        Args:
            value: As `json.loads` returns it.

        Raises:
            ValueError: A field is missing or has the wrong type, a node is not valid,
                or the positions of a node are not exactly those of its weight, each
                once and with one address.
        """
        match value:
            case {"rfactor": rfactor, "pfactor": pfactor, "tree": list(tree)}:
                return cls.of(read_weights(tree), rfactor, pfactor)
        raise ValueError(
            "a hash ring must be an object with rfactor, pfactor and a list called tree"
        )

    def __contains__(self, id: object) -> bool:
        return isinstance(id, NodeInfo | str) and self.is_defined(id)

    def __len__(self) -> int:
        return self.size()

    def __eq__(self, other: object) -> bool:
        """Return whether positions and nodes are equal, whatever the factors."""
        if not isinstance(other, HashRing):
            return NotImplemented
        return self._members == other._members

    def __hash__(self) -> int:
        return hash(frozenset(self._members.values()))

    def __repr__(self) -> str:
        return (
            f"<HashRing {len(self._members)} nodes, {self.size()} positions, "
            f"rfactor {self._rfactor}, pfactor {self._pfactor}>"
        )

    def _with(self, members: Mapping[str, tuple[NodeInfo, int]]) -> HashRing:
        ring = HashRing(self._rfactor, self._pfactor)
        ring._members = members
        ring._base = self if self._base is None else self._base
        return ring

    def _sort(self) -> RingIndex:
        base = self._base
        known = EMPTY if base is None else base._index_for(self._members)  # noqa: SLF001
        self._index = index = known.derive(self._members)
        self._base = None
        return index

    def _index_for(self, members: Mapping[str, tuple[NodeInfo, int]]) -> RingIndex:
        """Return an index from which to derive that of `members`. Sort this ring if that pays."""
        if self._index is None and differ_little(self._members, members):
            return self._sort()
        return self._index or EMPTY

    def _neighbours(self, id: str, n: int | None, step: int) -> tuple[NodeInfo, ...]:
        wanted = self._pfactor if n is None else check_number(n)
        if id not in self._members:
            return ()
        index = self._index or self._sort()
        first = bisect_left(index.points, point_of(f"{id}_1"))
        others = len(self._members) - 1
        return index.walk(first, step, min(wanted, others), without=(id,))
