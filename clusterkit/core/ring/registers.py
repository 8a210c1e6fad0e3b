"""The map of a ring's members, a CRDT: last-writer-wins registers, and their merge.

Each name has two registers. `Registers.merge` takes the later stamp of each register,
so it is commutative, associative and idempotent. Stamps are logical times; wall clocks
play no part. Which states a node may merge is decided in `protocol`.

One register says whether the name is present, and the other has its address and weight.
So a removal wins over a concurrent update. An observed-remove set, the usual
alternative, does not converge under the schedules of `tests/property`.

The vector clock only shows which node is behind, and which operations were concurrent.
A wrong clock can cause an extra message or hide a conflict, but never loses a member.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import field, replace
from functools import cached_property
from typing import Any, NamedTuple

from clusterkit.core.hash_ring_validation import check_weight
from clusterkit.core.validation import check_list, check_whole
from clusterkit.errors import RingError
from clusterkit.frozen import frozen
from clusterkit.names import NodeInfo, check_host, check_name, check_port

MAX_NAMES = 10_000
"""Largest number of names in a map, removed ones included. Peers cannot make it
larger."""

MAX_TIME = 2**63
"""Latest Lamport time accepted from a peer, and highest count in its vector clock. The
rest of the 64 bits leaves room for later operations."""

MAX_JUMP = 2**48
"""How far a peer's Lamport time may be ahead of this node's. At a million operations a
second a ring takes nine years to get that far, so a later time is an error. If it were
accepted, all later stamps in the ring would be above it."""

LATEST = MAX_TIME + MAX_JUMP
"""Latest time accepted from a state file: the latest accepted from a peer, and room for
this node's own operations since."""


class Stamp(NamedTuple):
    """The time and writer of an operation; every operation has its own.

    Stamps are compared as tuples, so all nodes order them alike. The higher Lamport
    time is later. At equal times presence wins over absence, then the writer's name and
    incarnation decide.
    """

    lamport: int
    """Lamport time of the operation at its writer (Lamport, 1978)."""

    present: bool
    """Whether the name is a member, in a membership register."""

    name: str
    """The node that wrote the register."""

    incarnation: int
    """The writer's incarnation. It keeps stamps apart after the writer has lost its
    disk and counts from 0 again."""

    tick: int = 0
    """The writer's count in its vector clock after the operation. A clock with a lower
    count has not seen the operation. It never decides the order of two operations."""

    def is_by(self, name: str) -> bool:
        """Return whether a node wrote it itself; `remove_dead` only uses its name."""
        return self.name == name and self.incarnation > 0

    def to_plain(self) -> list[Any]:
        """Return the fields as a list, with presence as 0 or 1."""
        return [self.lamport, int(self.present), *self[2:]]

    @classmethod
    def from_plain(cls, value: object, latest: int = LATEST) -> Stamp:
        """Return the stamp that `to_plain` wrote, checked.

        Args:
            value: Anything.
            latest: The latest Lamport time and tick to accept.

        Raises:
            ValueError: A field is missing or not valid.
        """
        lamport, present, name, incarnation, tick = check_list(value, 5, "a stamp")
        if check_whole(present, "presence") > 1:
            raise ValueError(f"presence must be 0 or 1, not {present}")
        return cls(
            check_whole(lamport, "a Lamport time", latest),
            bool(present),
            check_name(name, "writer"),
            check_whole(incarnation, "an incarnation"),
            check_whole(tick, "a tick", latest),
        )


class Record(NamedTuple):
    """A node's address and weight, with the stamp of the operation that set them.

    Records are compared as tuples, so the later stamp wins. The other fields matter
    only if two records have the same stamp, which no correct node produces. Even then
    all nodes choose the same record.
    """

    stamp: Stamp
    host: str
    port: int
    weight: int

    def to_plain(self) -> list[Any]:
        """Return stamp, host, port and weight as a list."""
        return [self.stamp.to_plain(), *self[1:]]

    @classmethod
    def from_plain(cls, value: object, latest: int = LATEST) -> Record:
        """Return the record that `to_plain` wrote, checked.

        Args:
            value: Anything.
            latest: As for `Stamp.from_plain`.

        Raises:
            ValueError: A field is missing or not valid.
        """
        stamp, host, port, weight = check_list(value, 4, "a record")
        return cls(
            Stamp.from_plain(stamp, latest),
            check_host(host),
            check_port(port),
            check_weight(weight),
        )


@frozen
class NameEntry:
    """The two registers of one name: its membership and its record.

    The membership register is only a stamp, which includes whether the name is present.
    The registers are separate so that a new weight does not bring back a removed node.
    """

    member: Stamp
    record: Record

    removed_at: float = field(default=0.0, compare=False)
    """When an absent name was removed, in wall-clock seconds of this node; 0 for a
    present name. It is used only to forget removals. Messages carry the age of a
    removal, so the clocks of two nodes are never compared."""

    @property
    def present(self) -> bool:
        """Whether the name is a member."""
        return self.member.present

    def node(self, name: str) -> NodeInfo:
        """Return the entry's node: `name` with the recorded address."""
        return NodeInfo(name, self.record.host, self.record.port)

    def merge(self, other: NameEntry) -> NameEntry:
        """Return the later of each register; the same object if nothing changes."""
        member = max(self.member, other.member)
        ends = {e.removed_at for e in (self, other) if e.member == member}
        merged = NameEntry(member, max(self.record, other.record), min(ends))
        same = merged == self and merged.removed_at == self.removed_at
        return self if same else merged


class Registers(Mapping[str, NameEntry]):
    """An immutable map from names to entries.

    Every operation returns a new map, or the same map if nothing changed. So values
    derived from a map are computed once.

    Args:
        entries: The entries. The map keeps this object, so do not change it afterwards.

    Raises:
        RingError: There are more than `MAX_NAMES` names.
    """

    def __init__(self, entries: Mapping[str, NameEntry] | None = None) -> None:
        self._entries = {} if entries is None else entries
        if len(self._entries) > MAX_NAMES:
            raise RingError(
                f"a ring has at most {MAX_NAMES} names, removed ones included, not "
                f"{len(self._entries)}; removed names are forgotten after tombstone_ttl"
            )

    def __getitem__(self, name: str) -> NameEntry:
        return self._entries[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)

    def __repr__(self) -> str:
        names = [name if self[name].present else f"-{name}" for name in sorted(self)]
        return f"<Registers {' '.join(names)}>"

    def put(self, entries: Mapping[str, NameEntry]) -> Registers:
        """Return the map with some entries replaced or added."""
        return Registers({**self._entries, **entries}) if entries else self

    def merge(self, other: Registers) -> Registers:
        """Return the later of each register of both maps.

        Raises:
            RingError: Together the maps have more than `MAX_NAMES` names.

        Guarantees:
            Commutative, associative and idempotent.
        """
        if other is self:
            return self
        changed: dict[str, NameEntry] = {}
        for name, theirs in other.items():
            ours = self._entries.get(name)
            entry = theirs if ours is None else ours.merge(theirs)
            if entry is not ours:
                changed[name] = entry
        return self.put(changed)

    def changed_since(self, older: Registers) -> Registers:
        """Return the entries that `older` lacks or has in another version."""
        if older is self:
            return Registers()
        return Registers({n: e for n, e in self.items() if older.get(n) != e})

    def without(self, names: frozenset[str]) -> Registers:
        """Return the map without some names."""
        if names.isdisjoint(self._entries):
            return self
        return Registers({n: e for n, e in self.items() if n not in names})

    def is_member(self, name: str) -> bool:
        """Return whether a name is a member."""
        entry = self._entries.get(name)
        return entry is not None and entry.present

    @cached_property
    def present(self) -> tuple[str, ...]:
        """The names of the members, in order."""
        return tuple(sorted(name for name, entry in self.items() if entry.present))

    @cached_property
    def absent(self) -> tuple[str, ...]:
        """The names that were removed, in order."""
        return tuple(sorted(name for name, entry in self.items() if not entry.present))

    @cached_property
    def members(self) -> Mapping[NodeInfo, int]:
        """The members as nodes, with their weights, ordered by name."""
        return {
            self[name].node(name): self[name].record.weight for name in self.present
        }

    @cached_property
    def digest(self) -> int:
        """A hash of the map: 8 bytes of BLAKE2b, as an integer.

        Equal maps have equal digests. Different maps have equal digests with
        probability 2**-64.
        """
        hashed = hashlib.blake2b(self.canonical(), digest_size=8)
        return int.from_bytes(hashed.digest(), "big")

    def canonical(self) -> bytes:
        """Return the map as bytes, which are equal exactly if the maps are equal.

        There is one line per name, in order. Names, hosts and numbers contain no space.
        """
        return "\n".join(
            " ".join(
                map(str, (name, *entry.member, *entry.record[1:], *entry.record[0]))
            )
            for name, entry in sorted(self.items())
        ).encode()

    def to_plain(self, now: float) -> list[Any]:
        """Return a list `[name, member, record, age]` for each name.

        Args:
            now: Wall-clock seconds, from which the age of a removal is computed.
        """
        return [
            [name, entry.member.to_plain(), entry.record.to_plain(), _age(entry, now)]
            for name, entry in sorted(self.items())
        ]

    @classmethod
    def from_plain(
        cls, value: object, now: float, latest: int = LATEST
    ) -> tuple[Registers, int]:
        """Return the map that `to_plain` wrote; leave out entries that are not valid.

        Args:
            value: Anything.
            now: Wall-clock seconds, from which the time of a removal is computed.
            latest: The latest Lamport time and tick to accept.

        Returns:
            The valid entries, and the number of the others.

        Raises:
            ValueError: The value is not a list, or has more than `MAX_NAMES` entries.
        """
        if not isinstance(value, list | tuple) or len(value) > MAX_NAMES:
            raise ValueError(f"a ring's entries must be a list of up to {MAX_NAMES}")
        entries: dict[str, NameEntry] = {}
        for item in value:
            try:
                name, entry = _read_entry(item, now, latest)
            except ValueError:
                continue  # counted in the result
            entries[name] = entry
        return cls(entries), len(value) - len(entries)


def _age(entry: NameEntry, now: float) -> int:
    return 0 if entry.present else max(0, int(now - entry.removed_at))


def _read_entry(value: object, now: float, latest: int) -> tuple[str, NameEntry]:
    name, member, record, age = check_list(value, 4, "an entry")
    stamp = Stamp.from_plain(member, latest)
    entry = NameEntry(stamp, Record.from_plain(record, latest))
    if not entry.present:
        entry = replace(entry, removed_at=now - check_whole(age, "an age"))
    return check_name(name), entry
