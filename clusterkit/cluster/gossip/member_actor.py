"""The base class of actors that accept calls from members of the ring only."""

from __future__ import annotations

from typing import TYPE_CHECKING, ParamSpec, TypeVar

from clusterkit.actors.server import GenServer
from clusterkit.errors import Rejected

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.cluster.gossip.neighbourhood import Neighbourhood

P = ParamSpec("P")
R = TypeVar("R")


class NotHeard(Rejected):
    """A message was rejected: its sender is not a member, or it is invalid."""

    code = "not_heard"


class MemberActor(GenServer):
    """Checks the senders of messages, and counts rejected ones.

    Args:
        neighbourhood: Knows the members of the ring.

    Attributes:
        ignored: Rejected messages by reason: `foreign` (not from a member) and
            `invalid`.
    """

    def __init__(self, neighbourhood: Neighbourhood) -> None:
        self.ignored = {"foreign": 0, "invalid": 0}
        self._neighbourhood = neighbourhood

    def _calling_member(self) -> str:
        """Return the name of the member that sent the current message.

        Raises:
            NotHeard: The sender is not a member of the ring.
        """
        name = self.caller.node
        is_node = self.caller.origin.role == "member"
        if is_node and self._neighbourhood.is_member(name):
            return name
        self.ignored["foreign"] += 1
        raise NotHeard("only members of the ring may call this actor")

    def _checked(self, check: Callable[P, R], *args: P.args, **kwargs: P.kwargs) -> R:
        """Check an argument of a received message; return the result of `check`.

        Raises:
            NotHeard: The argument is invalid. It is also counted.
        """
        try:
            return check(*args, **kwargs)
        except ValueError as error:
            raise self._invalid(error) from error

    def _invalid(self, error: ValueError) -> NotHeard:
        """Count an invalid message, and return the error to raise."""
        self.ignored["invalid"] += 1
        return NotHeard(str(error))
