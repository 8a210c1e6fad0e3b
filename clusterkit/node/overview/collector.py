"""Asks the other members for their reports, and keeps the latest of each.

In a large ring a node has links to few members, and each further link costs a ping a
second. So one member of each group relays the reports of the others. Members that the relay
does not reach are asked directly, and so is the whole group if the relay fails.
"""

from __future__ import annotations

from math import isqrt
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cluster.reserved_names import NODE
from clusterkit.errors import CallTimeout, ClusterError
from clusterkit.node.overview.serialization import from_plain
from clusterkit.node.overview.snapshot import NodeReport
from clusterkit.runtime.faults import text_of
from clusterkit.stalls import AwakeTimeout

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.runtime.runtime import Runtime

PATIENCE: Final = 0.5
"""Seconds that a snapshot waits for each hop. A later answer is for the next snapshot."""

RELAY_PATIENCE: Final = 1.5
"""Seconds that a relay waits. It is longer than `PATIENCE`, since each member that the relay
misses is asked directly, which costs a link."""

TIMEOUT: Final = 5.0
MAX_GROUP: Final = 100
MAX_TEXT: Final = 200
SLOW: Final = "it is slow to answer"


class Collector:
    """Collects reports, with at most one open query for each member.

    Attributes:
        reports: The latest report of each member, and when it was made.
        problems: Why the last query of a member has brought no report.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.reports: dict[str, tuple[NodeReport, float]] = {}
        self.problems: dict[str, str] = {}
        self._open: dict[str, trio.Event] = {}

    def __repr__(self) -> str:
        return f"<Collector reports={len(self.reports)} open={len(self._open)}>"

    async def collect(self, names: Sequence[str], rows: int, interval: float) -> None:
        """Ask these members, and forget all others; see `Reporter.report`.

        Members that had a problem the last time are not waited for.
        """
        self.reports = {n: self.reports[n] for n in names if n in self.reports}
        self.problems = {n: self.problems[n] for n in names if n in self.problems}
        asked = {name: trio.Event() for name in names if name not in self._open}
        self._open |= asked
        sound = {n: done for n, done in asked.items() if n not in self.problems}
        is_large = len(names) >= self._runtime.config.full_mesh
        size = max(1, min(isqrt(len(names)), MAX_GROUP)) if is_large else 1
        groups = [[name] for name in asked if name not in sound]
        groups += [
            [n for n in names[first : first + size] if n in sound]
            for first in range(0, len(names), size)
        ]
        for group in filter(None, groups):
            self._runtime.spawn(self._ask_group, group, rows, interval)
        with AwakeTimeout(RELAY_PATIENCE + 2 * PATIENCE if is_large else PATIENCE):
            for done in sound.values():
                await done.wait()
        for name in self._open:
            self.problems.setdefault(name, SLOW)

    async def _ask_group(self, group: list[str], rows: int, interval: float) -> None:
        relayed = await self._relayed(group, rows, interval) if group[1:] else {}
        for name in group:
            if name in relayed:
                self._take(name, relayed[name])
            else:
                self._runtime.spawn(self._ask, name, rows, interval)

    async def _relayed(
        self, group: list[str], rows: int, interval: float
    ) -> dict[str, Any]:
        args = (group, rows, interval)
        try:
            found = await self._runtime.call(
                group[0], NODE, "reports", args, {}, RELAY_PATIENCE + PATIENCE
            )
        except ClusterError:
            return {}  # the direct query of the relay shows what is wrong with it
        return found if type(found) is dict else {}

    async def _ask(self, name: str, rows: int, interval: float) -> None:
        try:
            found = await self._runtime.call(
                name, NODE, "report", (rows, interval), {}, TIMEOUT
            )
        except CallTimeout:
            self._fail(name, f"it did not answer within {TIMEOUT:g} s")
        except ClusterError as error:
            self._fail(name, text_of(error, MAX_TEXT))
        else:
            self._take(name, found)

    def _take(self, name: str, answer: object) -> None:
        try:
            report = from_plain(NodeReport, answer)
        except ValueError as error:
            self._fail(name, f"its report is invalid: {error}")
            return
        self.reports[name] = report, trio.current_time() - report.age
        self.problems.pop(name, None)
        self._open.pop(name).set()

    def _fail(self, name: str, problem: str) -> None:
        self.reports.pop(name, None)
        self.problems[name] = problem
        self._open.pop(name).set()


async def relay(
    runtime: Runtime, names: list[str], rows: int, interval: float
) -> dict[str, Any]:
    """Return the reports of those members that answer in time, as they have sent them."""
    found = {}

    async def ask(name: str) -> None:
        try:
            found[name] = await runtime.call(
                name, NODE, "report", (rows, interval), {}, RELAY_PATIENCE
            )
        except ClusterError:
            return  # the gathering node asks this member directly, and shows the error

    async with trio.open_nursery() as nursery:
        for name in names:
            nursery.start_soon(ask, name)
    return found
