"""Reconciliation: the requests with which two nodes make their `node.state` equal.

First they compare a hash of eight bytes. If it differs, they compare the hashes of 64
buckets of nodes, then the summaries of the nodes in differing buckets. Then each sends
the changes that the other lacks (see `core.scuttlebutt`). The requests travel as calls
over links (`state.sync`) or over HTTP. Neither side trusts the other: invalid data
raises `ValueError`.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, Protocol

from clusterkit.core.bucket_hashes import BUCKETS
from clusterkit.core.state_validation import (
    plain_parts,
    read_buckets,
    read_digest,
    read_numbers,
    read_parts,
)
from clusterkit.errors import ClusterError

if TYPE_CHECKING:
    from clusterkit.cluster.state.replicas import StateStore
    from clusterkit.core.replica import Part, Summary

ROOM: Final = 32 * 1024
"""Bytes of changes in one message, for all nodes together. A single longer change still
fits."""

MAX_NODES: Final = 10_000
"""Nodes that a digest may name: as many as a ring can have."""

FEW: Final = 64
"""With up to this many nodes, a digest of all nodes is sent at once, because it is as short
as the bucket hashes."""


class Ask(Protocol):
    """Sends a request to a peer. Raises a `ClusterError` if there is no answer."""

    async def __call__(self, peer: str, event: str, *args: Any) -> Any:
        """Return the peer's answer, unchecked.

        Args:
            peer: The peer's name.
            event: `compare`, `digest` or `exchange`: a method of `Answers`.
            args: Its arguments.
        """


class Reconciliation:
    """The asking side, for one node.

    Args:
        store: This node's copies of all keys.
        ask: Sends a request to a peer.
    """

    def __init__(self, store: StateStore, ask: Ask) -> None:
        self._store = store
        self._ask = ask

    def __repr__(self) -> str:
        return f"<Reconciliation {self._store!r}>"

    async def step(self, peer: str) -> tuple[Any, ...] | None:
        """Exchange changes with a peer once; see `Sync`."""
        known = self._store.known
        answer = await self._ask(peer, "compare", known.hashes.hash)
        if answer is None:
            return None
        numbers = list(range(BUCKETS))
        if type(answer) is list:
            numbers = known.hashes.differing(read_buckets(answer))
            answer = await self._ask(peer, "digest", numbers)
        digest = read_digest(answer, MAX_NODES)
        wants = self._store.wants(digest, peer)
        parts = known.delta(digest, numbers, ROOM)
        if not parts and not wants:
            # The hashes may also differ because only one of the two has some members.
            await self._ask_owners(self._store.contested(digest))
            return None
        await self._exchange(peer, parts, wants)
        return (known.hashes.hash, *(part[:5] for part in parts))

    async def _exchange(
        self, peer: str, parts: list[Part], wants: dict[str, Summary]
    ) -> None:
        answer = await self._ask(peer, "exchange", plain_parts(parts), plain(wants))
        self._store.take(read_parts(answer, MAX_NODES), peer)

    async def _ask_owners(self, contested: dict[str, Summary]) -> None:
        """Where a peer's copy of a node's keys differs, send the owner this node's summary.

        Only the owner knows which copy is right. It publishes its keys anew if this node's
        copy is wrong. An owner that does not answer is asked in a later round.
        """
        for name, ours in contested.items():
            with suppress(ClusterError, ValueError):
                await self._exchange(name, [], {name: ours})


class Answers:
    """The answering side, for one node.

    Args:
        store: This node's copies of all keys.
    """

    def __init__(self, store: StateStore) -> None:
        self._store = store

    def __repr__(self) -> str:
        return f"<Answers {self._store!r}>"

    def compare(self, hash: object) -> Any:
        """Return None if a peer's hash equals this node's, else what to compare next.

        That is a digest of all nodes, or the hashes of the buckets if there are many
        nodes.
        """
        known = self._store.known
        if hash == known.hashes.hash:
            return None
        if len(tuple(known.names())) > FEW:
            return known.hashes.each
        return plain(known.digest())

    def digest(self, numbers: object) -> dict[str, list[int]]:
        """Return the summaries of the nodes in some buckets.

        Raises:
            ValueError: The bucket numbers are not valid.
        """
        return plain(self._store.known.digest(read_numbers(numbers)))

    def exchange(self, parts: object, wants: object, peer: str) -> list[Any]:
        """Merge the changes that a peer sends; return those that it asks for.

        Raises:
            ValueError: An argument is not valid. Nothing was merged.
        """
        changes, wanted = read_parts(parts, MAX_NODES), read_digest(wants, MAX_NODES)
        self._store.take(changes, peer)
        self._store.defend(wanted)
        return plain_parts(self._store.known.parts_for(wanted, ROOM))


def plain(digest: dict[str, Summary]) -> dict[str, list[int]]:
    """Return a digest in the form that `read_digest` reads."""
    return {name: list(summary) for name, summary in digest.items()}
