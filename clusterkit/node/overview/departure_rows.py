"""The shutdowns that one node has seen, and those that any member has seen."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.node.overview.snapshot import DepartureRow

if TYPE_CHECKING:
    from clusterkit.node.overview.collector import Collector
    from clusterkit.runtime.runtime import Runtime

_WEIGHTS: Final = {"ending": 2, "stopped": 1}
"""Which view counts if members differ. One that has lost its link knows the least."""


def seen_departures(runtime: Runtime) -> tuple[DepartureRow, ...]:
    """Return the recent shutdowns of this node's peers, the latest first."""
    return tuple(
        DepartureRow(
            name=departure.name,
            incarnation=departure.incarnation,
            state=runtime.departures.state_of(departure),
            age=runtime.now() - departure.heard_at,
            lost=departure.account.lost if departure.account else None,
            unsent=departure.account.unsent if departure.account else 0,
        )
        for departure in runtime.departures.recent()
    )


def still_answering(runtime: Runtime) -> set[str]:
    """Return the peers that shut down, but can still be asked for a report."""
    seen = runtime.departures
    return {d.name for d in seen.recent() if not d.is_complete and seen.is_connected(d)}


def merged_departures(collector: Collector) -> dict[tuple[str, int], DepartureRow]:
    """Return the shutdowns in the current reports by name and run, the latest first."""
    current = (
        r for n, (r, _) in collector.reports.items() if n not in collector.problems
    )
    rows = [row for report in current for row in report.departures]
    rows.sort(key=lambda row: (_WEIGHTS.get(row.state, 0), row.lost is not None))
    best = {(row.name, row.incarnation): row for row in rows}
    return dict(sorted(best.items(), key=lambda item: item[1].age))
