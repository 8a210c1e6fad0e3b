"""`Starter`: starts durable entities for which the store has work, without a caller."""

from __future__ import annotations

from collections import OrderedDict
from math import inf
from typing import TYPE_CHECKING, Final

from clusterkit.actors.turn import WAKE
from clusterkit.errors import ClusterError
from clusterkit.names import OWNER
from clusterkit.runtime.faults import describe

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from clusterkit.entities.host import EntityHost

MAX_STARTING: Final = 256
"""Entities that a starter starts at a time; well below `Config.inbound_calls`."""

START_TIMEOUT: Final = 10.0
"""Seconds for the start of an entity."""

FIRST_REST: Final = 0.5
LONGEST_REST: Final = 30.0
"""Least and most seconds between two starts that fail."""


class Starter:
    """Starts entities that a host owns. It does not repeat a start by itself.

    Args:
        host: The host.
        report: Gets the name of an entity that has not started, and the error.
    """

    def __init__(self, host: EntityHost, report: Callable[[str, str], None]) -> None:
        self._host = host
        self._runtime = host.runtime
        self._report = report
        # A plain dict finds its first key ever more slowly.
        self._queue: OrderedDict[str, None] = OrderedDict()
        self._starting: set[str] = set()
        self._rests: dict[str, tuple[float, float]] = {}  # until when, and how long

    def __repr__(self) -> str:
        return f"<Starter starting={len(self._starting)} queued={len(self._queue)}>"

    @property
    def queued(self) -> int:
        """Number of entities that wait for their start."""
        return len(self._queue)

    def start(self, name: str) -> None:
        """Start `kind/key` soon, unless it is another host's, or rests after a failure."""
        if self._may_start(name):
            self._queue[name] = None
            self._start_next()

    def keep_rests(self, names: Iterable[str]) -> None:
        """Forget the failures of all entities but these."""
        self._rests = {name: self._rests[name] for name in names if name in self._rests}

    def serves(self, name: str) -> bool:
        """Return whether it starts an entity now, or would do so."""
        return name in self._starting or self._may_start(name)

    def _may_start(self, name: str) -> bool:
        rests_until, _ = self._rests.get(name, (-inf, 0.0))
        kind, runtime = self._host.kind_of(name), self._runtime
        return (
            kind is not None
            and kind.is_durable  # otherwise its work waits for a deploy
            and runtime.ending is None
            and name not in self._starting
            and runtime.now() >= rests_until
            and runtime.router.owner(name) == runtime.name
        )

    def _start_next(self) -> None:
        while self._queue and len(self._starting) < MAX_STARTING:
            name, _ = self._queue.popitem(last=False)
            if self._may_start(name):
                self._starting.add(name)
                self._runtime.spawn(self._start, name)

    async def _start(self, name: str) -> None:
        """Start an entity. If that fails, as for `NewerState`, no work has had a try."""
        try:
            await self._runtime.call(OWNER, name, WAKE, (), {}, START_TIMEOUT)
        except ClusterError as error:
            _, last = self._rests.get(name, (0.0, 0.0))
            rest = min(2 * last or FIRST_REST, LONGEST_REST)
            self._rests[name] = self._runtime.now() + rest, rest
            self._report(name, describe(error))
        else:
            self._rests.pop(name, None)
        self._starting.remove(name)
        self._start_next()
