"""`StateKeys`: the methods of `node.state` that need no network.

A node reads the keys of all members from its own copies, and writes its own keys.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ConfigError
from clusterkit.names import check_timeout

if TYPE_CHECKING:
    from clusterkit.cluster.state.replicas import StateStore
    from clusterkit.names import Duration
    from clusterkit.runtime.thread_guard import ThreadGuard

MARK: Final = "_"
"""First character of the keys that clusterkit itself writes."""


class StateKeys:
    """The keys of all members, as stored on this node.

    Args:
        name: The node's name.
        store: The keys.
        thread: Checks that methods are called from the node's thread.
    """

    def __init__(self, name: str, store: StateStore, thread: ThreadGuard) -> None:
        self._name = name
        self._store = store
        self._thread = thread

    def set(self, key: str, value: object, *, ttl: Duration | None = None) -> None:
        """Set a key of this node; all members will see it.

        Args:
            key: Text of 1 to 128 bytes. Keys that begin with `_` are reserved.
            value: Any value that can be encoded, up to 32 KiB.
            ttl: Seconds after which the key is deleted, unless it is set again; None
                for never.

        Raises:
            ConfigError: The key or the `ttl` is not valid.
            EncodeError: The value cannot be encoded.
            MessageTooLarge: The value is too long, or the node would exceed its limits
                of 500 keys and 255 KiB.
        """
        self._thread.require()
        _refuse_own(key)
        if ttl is not None:
            ttl = check_timeout(ttl)
        self._store.set(key, value, ttl)

    def get(self, key: str, default: Any = None) -> Any:
        """Return the value of one of this node's own keys; see `value`.

        Args:
            key: The key.
            default: Returned if the key is not set.
        """
        return self.value(self._name, key, default)

    def delete(self, key: str) -> bool:
        """Delete a key of this node on all members; return whether it was set.

        Args:
            key: The key.

        Raises:
            ConfigError: The key is not valid.
        """
        self._thread.require()
        _refuse_own(key)
        return self._store.delete(key)

    def keys(self, peer: str) -> tuple[str, ...]:
        """Return a node's keys in the order of their last writes.

        Args:
            peer: The node's name. An unknown node has no keys.
        """
        return self._store.keys(peer)

    def value(self, peer: str, key: str, default: Any = None) -> Any:
        """Return the value of a node's key, as last received.

        Args:
            peer: The node's name.
            key: The key.
            default: Returned if the node is unknown or the key is not set.

        Raises:
            ConfigError: The key is not valid.
            DecodeError: This node cannot decode the value.
        """
        return self._store.value(peer, key, default)


def _refuse_own(key: object) -> None:
    """Raise a `ConfigError` if the key is reserved for clusterkit."""
    if isinstance(key, str) and key.startswith(MARK):
        raise ConfigError(
            f"{key!r:.150} is reserved, as are all keys that begin with {MARK}: "
            "choose another name"
        )
