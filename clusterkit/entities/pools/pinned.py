"""`PinnedActivation`: what the queue and the workers of a pool have in common."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar

from clusterkit.entities.plain_activation import PlainActivation
from clusterkit.names import OWNER

if TYPE_CHECKING:
    from clusterkit.actors.ref import ActorRef
    from clusterkit.entities.host import EntityHost
    from clusterkit.entities.kind import HostedKind


class PinnedActivation(PlainActivation):
    """An activation that exists on each host of its kind, and is never idle."""

    __slots__ = ()

    needs_admission: ClassVar[bool] = False
    can_move: ClassVar[bool] = False

    def __init__(self, host: EntityHost, kind: HostedKind, name: str) -> None:
        super().__init__(host, kind, name)
        self.has_key = True

    @property
    def ref(self) -> ActorRef[Any]:
        """A reference to the pool."""
        return self.runtime.ref(f"{self.kind.name}/", OWNER)

    @property
    def belongs_here(self) -> bool:
        """Whether this node still runs the pool."""
        return not (self.is_foreign() or self.host.has_ended)

    def destination(self) -> str | None:
        """Return this node while it hosts the kind; otherwise a node that does."""
        return self.runtime.router.pool_host(self.kind.name)

    def is_idle(self) -> bool:
        """Return False, so that nothing stops it for a lack of calls."""
        return False
