"""Announcements: values that live members publish under reserved keys of `node.state`.

Services, candidates for master, and channel subscriptions are announcements. The keys
of a dead node stay in the store until it is forgotten. Its announcements end at once:
they count only while their node is alive or suspect.

The news that a node has restarted may arrive before its new keys. So announcements are
hidden if their keys have a lower incarnation than the failure detector's claim about their
node. Such keys may still be current, though: when a running node refutes a claim with a
later incarnation, it raises the incarnation of its claim, but not that of its keys. So if no
new keys arrive, that node is asked for its keys.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cluster.reserved_names import STATE
from clusterkit.cluster.state.keys import MARK
from clusterkit.cluster.state.reconciliation import plain
from clusterkit.core.state_validation import read_parts
from clusterkit.core.swim import SUSPECT
from clusterkit.errors import ClusterError, DecodeError
from clusterkit.stalls import AwakeTimeout

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.cluster.state.replicas import StateStore
    from clusterkit.core.swim import SwimState
    from clusterkit.runtime.runtime import Runtime

    Changed = Callable[[str, str, Any], None]

GONE: Final[Any] = object()
"""Stands for the value of an announcement that has ended."""

ASKS_AFTER: Final = 0.3
"""Seconds for which gossip may bring the keys of a new incarnation, before the node
itself is asked. Asking at once would make all members of a large ring dial it."""

HIDDEN_FOR: Final = 10.0
"""Seconds after which the announcements of a live node count without its answer."""

POLL_INTERVAL: Final = 0.02
"""Seconds between two checks for the keys of a new incarnation. The store does not
report them if they are the same as before."""


class Announcements:
    """The announcements of live members.

    Args:
        store: The keys of all members.
        liveness: Which members are alive.
        runtime: Runs tasks, and calls other members.
    """

    def __init__(
        self, store: StateStore, liveness: SwimState, runtime: Runtime
    ) -> None:
        self._store = store
        self._liveness = liveness
        self._listeners: dict[tuple[str, Changed], None] = {}
        self._announced: dict[str, dict[str, bytes]] = {}
        self._runtime = runtime
        self._hidden: dict[str, tuple[int, trio.CancelScope]] = {}
        self._confirmed: dict[str, int] = {}  # both with the incarnation of the claim
        store.follow(self._on_write)

    def __repr__(self) -> str:
        return f"<Announcements of {len(self._announced)} nodes>"

    def follow(self, prefix: str, changed: Changed) -> None:
        """Call `changed` for each announcement now, and for each later change.

        Args:
            prefix: The beginning of the keys to follow; its first character is `_`.
            changed: Called with the node, the rest of the key, and the value or `GONE`.
                It must not wait or raise.
        """
        self._listeners[prefix, changed] = None
        for node, keys in list(self._announced.items()):
            for key in list(keys):
                if key.startswith(prefix):
                    changed(node, key[len(prefix) :], self._value(node, key))

    def announce(self, key: str, value: object, *, use_reserve: bool = False) -> None:
        """Publish an announcement of this node, or replace its value.

        Args:
            key: The whole key.
            value: The value, which is copied.
            use_reserve: Whether the write may use the reserved capacity of `node.state`.

        Raises:
            EncodeError: The value cannot be encoded.
            MessageTooLarge: The value is too long, or the node would exceed its limits.
        """
        self._store.set(key, value, None, use_reserve=use_reserve)

    def withdraw(self, key: str) -> bool:
        """End an announcement of this node; return whether there was one."""
        return self._store.delete(key)

    def encoded(self, node: str, key: str) -> bytes:
        """Return the encoded value of an announcement that exists."""
        return self._announced[node][key]

    def is_live(self, node: str) -> bool:
        """Return whether a node is a member and alive or suspect."""
        known = self._liveness
        return known.since(node) is not None and known.claim(node).state <= SUSPECT

    def refresh(self, node: str) -> None:
        """Add the announcements of a node if they count; otherwise end them."""
        replica = self._store.known.replica(node)
        there = self.is_live(node) and replica is not None
        written = {
            change.key: change.value
            for change in (replica if there and replica is not None else ())
            if change.key.startswith(MARK)
        }
        if self._liveness.since(node) is None:
            self._confirmed.pop(node, None)
        if written and self._is_in_doubt(node):
            written = {}
            self._start_check(node)
        else:
            self._stop_check(node)
        for key in dict.fromkeys((*self._announced.get(node, ()), *written)):
            self._update(node, key, written.get(key))

    def _is_in_doubt(self, node: str) -> bool:
        """Return whether the keys of a node may be those of a former process."""
        replica = self._store.known.replica(node)
        if replica is None or node == self._liveness.name:
            return False
        known = max(replica.incarnation, self._confirmed.get(node, 0))
        return known < self._liveness.claim(node).incarnation

    def _start_check(self, node: str) -> None:
        """Check the keys of a node, once for each incarnation that is claimed."""
        claimed = self._liveness.claim(node).incarnation
        if node not in self._hidden or self._hidden[node][0] != claimed:
            self._stop_check(node)
            scope = trio.CancelScope()
            self._hidden[node] = claimed, scope
            self._runtime.spawn(self._check, node, claimed, scope)

    def _stop_check(self, node: str) -> None:
        if node in self._hidden:
            _, scope = self._hidden.pop(node)
            scope.cancel()

    async def _check(self, node: str, claimed: int, scope: trio.CancelScope) -> None:
        """Unhide a node's keys once new keys arrive, the node answers, or time is up."""
        with scope, AwakeTimeout(HIDDEN_FOR):
            while True:
                with trio.move_on_after(ASKS_AFTER):
                    while self._is_in_doubt(node):  # noqa: ASYNC110 - there is no event
                        await trio.sleep(POLL_INTERVAL)
                    break
                with suppress(ClusterError, ValueError):  # then it is asked again
                    await self._fetch(node)
                    break
        if not scope.cancel_called:
            self._confirmed[node] = claimed
            self.refresh(node)

    async def _fetch(self, node: str) -> None:
        """Ask a node for the changes that the local copy of its keys lacks.

        Raises:
            ClusterError, ValueError: It did not answer, or its answer is invalid.
        """
        replica = self._store.known.replica(node)
        if replica is not None:
            wants = plain({node: replica.summary})
            answer = await self._runtime.call(
                node, STATE, "exchange", ([], wants), {}, None
            )
            self._store.take(read_parts(answer, 1), node)

    def _on_write(self, node: str, key: str) -> None:
        """Follow a key that a node has written or deleted."""
        if not key.startswith(MARK) or not self.is_live(node):
            return
        if self._is_in_doubt(node):
            self._start_check(node)
        elif node in self._hidden:
            self.refresh(node)  # also unhides the keys that have not changed
        else:
            replica = self._store.known.replica(node)
            change = None if replica is None else replica.get(key)
            self._update(node, key, None if change is None else change.value)

    def _update(self, node: str, key: str, data: bytes | None) -> None:
        """Pass a changed announcement on to its followers."""
        announced = self._announced.get(node, {})
        if announced.get(key) == data:
            return
        if data is None:
            del announced[key]
        else:
            self._announced.setdefault(node, announced)[key] = data
        if not announced:
            self._announced.pop(node, None)
        value = GONE if data is None else self._value(node, key)
        for prefix, changed in self._listeners:
            if key.startswith(prefix):
                changed(node, key[len(prefix) :], value)

    def _value(self, node: str, key: str) -> Any:
        """Return an announcement's value, or `GONE` if this node cannot decode it."""
        try:
            return self._store.value(node, key, GONE)
        except DecodeError:
            return GONE  # the store has logged it
