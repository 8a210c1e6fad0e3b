"""`Requester`: the tool, client or operator for whom a node sends a request."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from clusterkit.actors.server import Caller
    from clusterkit.runtime.runtime import Runtime

USER: Final = "clusterkit-user"
"""The entry of metadata in which a tool names its user, as `ann@laptop`."""


class Requester(NamedTuple):
    """Who asks, as middleware and the log see it.

    Attributes:
        name: `Message.peer`.
        role: `Message.role`.
        metadata: The metadata of the requester's own message. A node that relays the request
            adds none, since the requester would then act with the node's credentials.
    """

    name: str
    role: str
    metadata: dict[str, str]

    @classmethod
    def of(cls, runtime: Runtime, caller: Caller) -> Requester:
        """Return the sender of a command."""
        role = runtime.middleware.role_of(caller.origin)
        return cls(caller.origin.name, role, dict(caller.metadata))

    def log_fields(self) -> dict[str, str | None]:
        """Return the fields that name it in the log of a change."""
        return {"client": self.name, "user": self.metadata.get(USER)}
