"""The store behind `node.state`: copies of all members' keys, as values.

`core.scuttlebutt` reconciles bytes. The store decodes them, bounds what its node
writes, deletes keys whose `ttl` is over, and publishes events for changes. It holds
keys of ring members only. Exchanging changes with other nodes is up to `state.sync`.
"""

from __future__ import annotations

import logging
from collections import deque
from typing import TYPE_CHECKING, Any, Final

from clusterkit.core.replica import DELETED, NOTHING, Change
from clusterkit.core.scuttlebutt import Scuttlebutt
from clusterkit.core.state_validation import (
    MAX_KEYS,
    MAX_STATE,
    MAX_VALUE,
    check_key,
    size_of,
)
from clusterkit.core.validation import MAX_INCARNATION
from clusterkit.errors import ClusterError, ConfigError, DecodeError, MessageTooLarge
from clusterkit.events import StateDeleted, StateUpdated
from clusterkit.structured_logging import LogThrottle, log
from clusterkit.values.validation import Undecodable
from clusterkit.wire.stream_values import decode_value, encode_value

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from clusterkit.core.replica import Part, Summary
    from clusterkit.core.scuttlebutt import KeyUpdate
    from clusterkit.events import Event
    from clusterkit.wire.codec import Codec

logger = logging.getLogger("clusterkit.cluster")

RESERVED_BYTES: Final = 1024
"""Bytes of a node's keys that are reserved for clusterkit's own keys: a master's
announcement, which grows by a few bytes with a promotion, and the status of a node that
is offline or shuts down. These writes must never be refused."""

RESERVED_KEYS: Final = 2
"""Keys that are reserved for the master's announcement and the node's status."""

MAX_TOMBSTONES: Final = MAX_KEYS // 2 - RESERVED_KEYS
"""Deletions to remember. When there are more, the oldest are forgotten early."""


class StateStore:
    """The keys of all members, as stored on one node.

    Args:
        name: The node's name.
        incarnation: The node's incarnation.
        codec: The kernel's codec.
        is_member: Whether a node is in the ring.
        notify: Publishes an event.
        now: Returns a monotonic time in seconds.
        tombstone_ttl: Seconds for which a deletion is remembered.
        latest: Returns the highest incarnation to accept for any node.

    Attributes:
        known: The same keys as bytes, for exchange with peers.
        changed: Called after a change with the previous summaries of the nodes that
            changed, and the node that sent the change: a peer, or this node itself.
    """

    def __init__(
        self,
        name: str,
        incarnation: int,
        codec: Codec,
        is_member: Callable[[str], bool],
        notify: Callable[[Event], None],
        now: Callable[[], float],
        tombstone_ttl: float,
        latest: Callable[[], int] = lambda: MAX_INCARNATION,
    ) -> None:
        self.known = Scuttlebutt(name, incarnation, size_of, MAX_STATE)
        self.changed: Callable[[Mapping[str, Summary], str], None] = lambda *_: None
        self._name = name
        self._codec = codec
        self._is_member = is_member
        self._notify = notify
        self._now = now
        self._ttl = tombstone_ttl
        self._latest = latest
        self._keys = self._bytes = 0  # this node's, as `_check_room` counts them
        self._expires_at: dict[str, float] = {}
        self._deletions: deque[tuple[float, int]] = deque()
        self._listeners: list[Callable[[str, str], None]] = []
        self._unreadable = LogThrottle(now, silence=60.0)

    def __repr__(self) -> str:
        return f"<StateStore of {self._name}: {len(list(self.known.names()))} nodes>"

    # Write this node's keys.

    def follow(self, changed: Callable[[str, str], None]) -> None:
        """Call `changed(node, key)` after each change; it must not raise."""
        self._listeners.append(changed)

    def set(
        self, key: str, value: object, ttl: float | None, *, use_reserve: bool = False
    ) -> None:
        """Set a key of this node; see `NodeState.set`.

        Args:
            key: The key.
            value: The value.
            ttl: Seconds after which the key is deleted.
            use_reserve: Whether the write may use the reserved room (`RESERVED_BYTES`,
                `RESERVED_KEYS`).
        """
        data = self._encoded(_checked(key), value)
        old = self.known.own.get(key)
        if old is None or old.value != data:
            self._check_room(key, data, RESERVED_BYTES * (not use_reserve))
            self._write(key, data)
        self._expires_at.pop(key, None)
        if ttl is not None:
            self._expires_at[key] = self._now() + ttl

    def delete(self, key: str) -> bool:
        """Delete a key of this node; return whether it was set."""
        self._expires_at.pop(_checked(key), None)
        if self.known.own.get(key) is None:
            return False
        self._write(key, DELETED)
        self._deletions.append((self._now(), self.known.own.version))
        self._forget_deletions()
        return True

    def tidy(self) -> None:
        """Delete keys whose `ttl` is over, and forget old deletions."""
        now = self._now()
        for key in [key for key, end in self._expires_at.items() if end <= now]:
            self.delete(key)
        self._forget_deletions()

    def _forget_deletions(self) -> None:
        long_ago, floor = self._now() - self._ttl, 0
        while self._deletions and (
            self._deletions[0][0] <= long_ago or len(self._deletions) > MAX_TOMBSTONES
        ):
            _, floor = self._deletions.popleft()
        own = self.known.own
        floor = min(floor, own.version)  # lower if the node has outgrown a claim since
        if floor > own.floor:
            before = own.summary
            self.known.raise_floor(floor)
            self.changed({self._name: before}, self._name)

    def _write(self, key: str, value: Any) -> None:
        before, old = self.known.own.summary, self.known.own.get(key)
        change = self.known.write(key, value)
        self._keys += (value is not DELETED) - (old is not None)
        self._bytes += _room_of(change) - _room_of(old)
        self._publish(self._name, change.key, change.value)
        self.changed({self._name: before}, self._name)

    def _encoded(self, key: str, value: object) -> bytes:
        data = encode_value(self._codec, value)
        if len(data) > MAX_VALUE:
            raise MessageTooLarge(
                f"the value of {key!r} takes {len(data)} bytes; the limit is "
                f"{MAX_VALUE}: serve large values by calls instead"
            )
        return data

    def _check_room(self, key: str, data: bytes, reserved: int) -> None:
        old = self.known.own.get(key)
        most = MAX_KEYS - MAX_TOMBSTONES - RESERVED_KEYS * bool(reserved)
        if old is None and self._keys >= most:
            raise MessageTooLarge(f"a node can have {most} keys; delete some")
        size = self._bytes - _room_of(old) + _room_of(Change(key, 0, data))
        if size > MAX_STATE - reserved:
            raise MessageTooLarge(
                f"with {key!r} the keys of this node would take {size} bytes; the "
                f"limit is {MAX_STATE - reserved}"
            )

    # Read all members' keys.

    def names(self) -> Iterator[str]:
        """Yield this node and all other nodes whose keys it has."""
        return self.known.names()

    def keys(self, name: str) -> tuple[str, ...]:
        """Return a node's keys in the order of their last writes."""
        replica = self.known.replica(name)
        return () if replica is None else tuple(change.key for change in replica)

    def value(self, name: str, key: str, default: Any) -> Any:
        """Return the value of a node's key; see `NodeState.value`."""
        replica = self.known.replica(name)
        change = None if replica is None else replica.get(_checked(key))
        if change is None:
            return default
        value = decode_value(self._codec, change.value)
        if isinstance(value, Undecodable):
            raise DecodeError(
                f"cannot decode the value of {key!r} of {name}: {value.reason}"
            )
        return value

    def copy_value(self, value: Any) -> Any:
        """Return a copy of a value that was read from a key."""
        try:
            return decode_value(self._codec, encode_value(self._codec, value))
        except ClusterError:  # a peer's value that this node could not send
            return value

    # Exchange changes with peers.

    def take(self, parts: Iterable[Part], by: str) -> None:
        """Merge changes of members' keys that a peer sent."""
        parts = [part for part in parts if self._may_report(by, part.name, part)]
        before = {part.name: self._summary(part.name) for part in parts}
        news = self.known.take(parts)
        self._publish_all(news)
        changed = {
            name: old for name, old in before.items() if self._summary(name) != old
        }
        if changed:
            self.changed(changed, by)

    def lacks(self, parts: Iterable[Part], by: str) -> dict[str, Summary]:
        """Return the summaries of nodes that are still behind what a peer sent.

        Call it after `take`. A node is behind if changes before those that were sent
        are missing.
        """
        return {
            part.name: known
            for part in parts
            if part.name != self._name
            and self._may_report(by, part.name, part)
            and (known := self._summary(part.name)).extent
            < (part.incarnation, part.version, part.floor)
        }

    def wants(self, digest: Mapping[str, Summary], by: str) -> dict[str, Summary]:
        """Return this node's summaries of members whose keys a peer knows better."""
        self.defend(digest)
        members = {n: s for n, s in digest.items() if self._may_report(by, n, s)}
        return self.known.wants(members)

    def contested(self, digest: Mapping[str, Summary]) -> dict[str, Summary]:
        """Return this node's summaries of members whose keys differ at a peer.

        Both sides have the same number of changes, so one of them has received a false change.
        """
        found = self.known.contested(digest)
        return {name: ours for name, ours in found.items() if self._is_member(name)}

    def defend(self, digest: Mapping[str, Summary]) -> None:
        """Supersede a peer's summary of this node if it claims more than this node wrote.

        The node then publishes its keys anew, under higher versions.
        """
        own, before = digest.get(self._name), self.known.own.summary
        if own is None or own.incarnation > self._latest():
            return
        if self.known.defend(own):
            self.changed({self._name: before}, self._name)

    def keep_to_members(self) -> None:
        """Drop the keys of nodes that are no longer members."""
        for name in list(self.known.names()):
            if name != self._name and not self._is_member(name):
                self._publish_all(self.known.forget(name))

    def _may_report(self, by: str, name: str, what: Part | Summary) -> bool:
        """Return whether a peer's data of a node may be merged.

        A false claim with the last possible incarnation could never be superseded, so that
        incarnation is accepted only from the node that it is about. Data of this node itself
        is always passed on, since the node may have to supersede it.
        """
        if what.incarnation > self._latest():
            return False
        if name == self._name:
            return True
        if what.incarnation >= MAX_INCARNATION and by != name:
            return False
        return self._is_member(name)

    def _summary(self, name: str) -> Summary:
        replica = self.known.replica(name)
        return NOTHING if replica is None else replica.summary

    def _publish_all(self, news: Iterable[KeyUpdate]) -> None:
        for name, key, value in news:
            self._publish(name, key, value)

    def _publish(self, name: str, key: str, data: Any) -> None:
        for changed in self._listeners:
            changed(name, key)
        if data is DELETED:
            log(logger, logging.DEBUG, "state_deleted", peer=name, key=key)
            self._notify(StateDeleted(name, key))
            return
        value = decode_value(self._codec, data)
        if isinstance(value, Undecodable):
            due = self._unreadable.due(name, key)
            if due is not None:
                fields = {"peer": name, "key": key, "reason": value.reason, **due}
                log(logger, logging.WARNING, "state_unreadable", **fields)
            return
        log(logger, logging.DEBUG, "state_updated", peer=name, key=key)
        self._notify(StateUpdated(name, key, value))


def _room_of(change: Change | None) -> int:
    """Return how many bytes a key counts against its node's limit."""
    return 0 if change is None or change.value is DELETED else size_of(change)


def _checked(key: object) -> str:
    try:
        return check_key(key)
    except ValueError as error:
        raise ConfigError(str(error)) from error
