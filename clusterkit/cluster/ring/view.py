"""RingView: the ring as the program sees it, and as it is.

The two differ only in a shutdown. A node leaves the ring last, so that its actors reach all
members until they stop. But hooks need those actors, so the hooks are told of the leave
ahead of time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from clusterkit.cluster.ring.effects import RingEffects
    from clusterkit.cluster.ring.hooks import ProcessHooks
    from clusterkit.core import HashRing
    from clusterkit.runtime.runtime import Runtime

NOTICE_TIME: Final = 0.02
"""Seconds in which listeners, and actors that a hook casts to, can react to a node's leave
before the node stops its actors."""


class RingView:
    """The ring's name and members. Routing reads `actual_name` and `actual_ring`."""

    def __init__(
        self, effects: RingEffects, hooks: ProcessHooks, runtime: Runtime
    ) -> None:
        self._effects = effects
        self._hooks = hooks
        self._runtime = runtime
        self._preview: HashRing | None = None

    def __repr__(self) -> str:
        return f"<RingView {self.name or '(no ring)'}>"

    @property
    def name(self) -> str:
        """The ring's name, for the program."""
        return self.actual_name if self._preview is None else ""

    @property
    def ring(self) -> HashRing:
        """The members, for the program."""
        preview = self._preview
        return self.actual_ring if preview is None else preview

    @property
    def actual_name(self) -> str:
        """The ring's name, until the node has left."""
        return self._effects.name

    @property
    def actual_ring(self) -> HashRing:
        """The present members."""
        if not self._runtime.thread.ours:
            return self._effects.ring  # `current_ring` also stores what it returns
        return self._effects.current_ring()

    async def report_leave(self, deadline: float) -> None:
        """At a shutdown, tell hooks and listeners of the leave while the actors still run.

        The leave is the last change that they get. While the hooks run for it, `ring` and
        `name` read as if the node had left. The node stays a member, so it still reaches the
        others.

        Args:
            deadline: When to stop waiting for hooks.
        """
        with trio.move_on_at(deadline):
            await self._hooks.idle()
        alone = self._effects.report_leave()
        if alone is None:
            return
        self._preview = alone if self._hooks.busy else None
        try:
            with trio.move_on_at(deadline):
                await self._hooks.idle()
                await trio.sleep(NOTICE_TIME)
        finally:
            self._preview = None

    def end_hooks(self) -> None:
        """Start no hook any more, since the actors that hooks use have stopped."""
        self._hooks.close()
