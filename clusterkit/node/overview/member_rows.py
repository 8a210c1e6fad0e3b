"""The row of a member in a snapshot: this node's view of it, and its own report."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cluster.readiness import ENDING, STATUS
from clusterkit.errors import DecodeError
from clusterkit.names import Address
from clusterkit.node.overview.collector import MAX_TEXT
from clusterkit.node.overview.snapshot import MemberRow
from clusterkit.runtime.faults import text_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.cluster.membership.members import Member
    from clusterkit.node.node import ClusterNode
    from clusterkit.node.overview.collector import Collector
    from clusterkit.node.overview.snapshot import DepartureRow

AWAY: Final = {"dead": "it is dead", "left": "it has shut down"}
"""The states in which a member is not asked, unless it is still ending."""

MAX_REASONS: Final = 3


def member_row(
    node: ClusterNode,
    member: Member,
    share: float,
    collector: Collector,
    departures: Mapping[tuple[str, int], DepartureRow],
) -> MemberRow:
    """Return the row of a member that has this share of the keys."""
    name, now = member.id, trio.current_time()
    has_left = member.state == "left"
    departure = departures.get((name, member.incarnation)) if has_left else None
    # A member that has left during this gathering is in no report's departures yet.
    was_asked = name == node.name or name in collector.reports
    is_ending = departure.state == "ending" if departure else has_left and was_asked
    away = "" if is_ending or name == node.name else AWAY.get(member.state, "")
    report, made = (None, now) if away else collector.reports.get(name, (None, now))
    unasked = "" if report or is_ending else "it was not asked yet"
    row = MemberRow(
        name=name,
        address=str(Address(member.host, member.port)),
        state=member.state,
        since=member.since,
        status="" if away else _status(node, name),
        why=tuple(map(_reason, node.members.observations(name)[-MAX_REASONS:])),
        weight=node.ring.weight(name) or 0,
        share=share,
        report=report,
        report_age=now - made,
        problem=away or collector.problems.get(name, unasked),
    )
    if is_ending:
        return as_ending(row)
    if departure is None:
        return row
    state = "unknown" if departure.state == "unknown" else row.state
    return replace(row, state=state, since=departure.age, why=(departure.text,))


def as_ending(row: MemberRow) -> MemberRow:
    """Return the row of a member that counts as `left`, but has not ended yet."""
    return replace(row, state="alive", status=ENDING, why=("is finishing its work",))


def _status(node: ClusterNode, name: str) -> str:
    try:
        return text_of(node.state.value(name, STATUS, ""), MAX_TEXT)
    except DecodeError:
        return "undecodable"


def _reason(row: dict[str, Any]) -> str:
    if row["what"] == "silent":
        text, how, names = (
            f"silent for {row['silence']:.1f} s",
            "probed through",
            row["through"],
        )
    else:
        what = "began to stop" if row["what"] == "left" else row["what"]
        text, how, names = (
            f"{what}, reported by {row['told_by']}",
            "suspected by",
            row["suspected_by"],
        )
    return text_of(f"{text}, {how} {', '.join(names)}" if names else text, MAX_TEXT)
