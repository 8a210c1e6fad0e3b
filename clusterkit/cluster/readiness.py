"""Whether a node should be given work, and how other members learn that it should not.

A node that shuts down announces that before it closes its links. Its neighbours learn
it first, and the other members by gossip.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, Literal, TypeAlias

import trio

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from clusterkit.cluster.state.replicas import StateStore

Phase: TypeAlias = Literal["starting", "running", "ending", "ended"]
"""Stage of a node's life."""

STATUS: Final = "_status"
"""Key in `node.state` that a node sets while it should not be given work."""

ENDING: Final = "ending"
"""Value of `STATUS` from the start of the shutdown."""

OFFLINE: Final = "offline"
"""Value of `STATUS` while an operator keeps the node offline."""


class Readiness:
    """The readiness of one node.

    Args:
        store: The published state of the node.
        flush: Returns when the neighbours have the latest published state.
    """

    def __init__(
        self, store: StateStore, flush: Callable[[], Awaitable[object]]
    ) -> None:
        self._begun = False
        self._ending = False
        self._online = True
        self._guests: dict[trio.CancelScope, None] = {}
        self._awaited: set[trio.Event] = set()
        self._store = store
        self._flush = flush

    def __repr__(self) -> str:
        return f"<Readiness {'ready' if self.is_ready else 'not ready'}>"

    @property
    def is_ready(self) -> bool:
        """Whether the node has started, is not shutting down, and is online."""
        return self.phase == "running" and self._online

    @property
    def is_online(self) -> bool:
        """Whether the node is not kept offline, in any phase."""
        return self._online

    @property
    def phase(self) -> Phase:
        """Stage of the node's life: `starting`, `running` or `ending`."""
        if self._ending:
            return "ending"
        return "running" if self._begun else "starting"

    def begin(self) -> None:
        """Make the node ready. Called once its actors run and it accepts connections."""
        self._begun = True

    def set_online(self, *, online: bool) -> None:
        """Take the node offline or online, and publish that."""
        self._online = online
        if self._ending:
            return
        if online:
            self._store.delete(STATUS)
        else:
            self._store.set(STATUS, OFFLINE, None, use_reserve=True)

    @contextmanager
    def until_ending(self) -> Iterator[None]:
        """Leave the block as soon as the node begins to shut down."""
        with trio.CancelScope() as scope:
            self._guests[scope] = None
            if self._ending:
                scope.cancel()
            try:
                yield
            finally:
                del self._guests[scope]

    @contextmanager
    def delaying_end(self) -> Iterator[None]:
        """Let `end` wait until the block is left."""
        left = trio.Event()
        self._awaited.add(left)
        try:
            yield
        finally:
            self._awaited.remove(left)
            left.set()

    async def end(self, deadline: float) -> None:
        """Publish that the node shuts down; wait until neighbours and clients know.

        Args:
            deadline: When to return in any case, in trio's time.

        Cancellation:
            Ends only the wait.
        """
        self._ending = True
        for scope in self._guests:
            scope.cancel()
        self._store.set(STATUS, ENDING, None, use_reserve=True)
        with trio.move_on_at(deadline):
            await self._flush()
            while self._awaited:
                await next(iter(self._awaited)).wait()
