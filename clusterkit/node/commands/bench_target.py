"""The actor that receives the messages of a bench; every node has one. See `bench`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar, Final

import trio

from clusterkit.actors.decorators import call, cast
from clusterkit.actors.server import GenServer
from clusterkit.errors import Rejected

if TYPE_CHECKING:
    from clusterkit.config import Policy

MAX_SECONDS: Final = 60.0
"""Longest duration of a bench, because it puts load on a cluster in production."""

GRACE: Final = 2.0
"""Seconds for which both nodes stay reserved after a part, so that the tool can start
the next one."""


class BenchBusy(Rejected):
    """One of the two nodes takes part in another bench; try again later."""

    code = "bench_busy"


class BenchTarget(GenServer):
    """Answers the calls and counts the casts of a bench.

    It is reserved for one node at a time. A node that runs a bench also reserves its
    own target, so that no other node measures it meanwhile.
    """

    mailbox_policy: ClassVar[Policy | None] = "wait"  # whatever the node's policy is

    def __init__(self) -> None:
        self._by = ""
        self._until = 0.0
        self._taken = 0

    @call
    async def begin(self, seconds: Any) -> None:
        """Reserve this actor for the caller's node, and reset the count of casts."""
        if not isinstance(seconds, (int, float)) or not 0 < seconds <= MAX_SECONDS:
            raise Rejected(f"a bench takes up to {MAX_SECONDS:g} s")
        self.hold(self.caller.node, seconds + GRACE)
        self._taken = 0

    @cast
    async def end(self) -> None:
        """Release this actor, if the caller's node had reserved it."""
        self.release(self.caller.node)

    def hold(self, by: str, seconds: float) -> None:
        """Reserve this actor for one node.

        Args:
            by: Name of the node that runs the bench; it may be this node.
            seconds: How long.

        Raises:
            BenchBusy: It is reserved for another node.
        """
        now, me = trio.current_time(), self.node.name
        if self._by not in ("", by) and now < self._until:
            target = "another node" if self._by == me else me
            raise BenchBusy(f"{self._by} already measures {target}")
        self._by, self._until = by, now + seconds

    def release(self, by: str) -> None:
        """Release this actor, if it is reserved for that node."""
        if self._by == by:
            self._by = ""

    @call
    async def echo(self, value: Any) -> Any:
        """Return the value."""
        return value

    @call
    async def size(self, value: Any) -> int:
        """Return the length of a value in bytes; 0 if it is not bytes."""
        return len(value) if isinstance(value, bytes) else 0

    @cast
    async def take(self, value: Any) -> None:
        """Count a cast."""
        self._taken += 1

    @call
    async def taken(self) -> int:
        """Return how many casts have arrived since `begin`."""
        return self._taken
