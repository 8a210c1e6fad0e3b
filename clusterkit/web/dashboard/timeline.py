"""The snapshots that pages show: the gathered ones, and news of members in between.

A large cluster is gathered seldom. But this node knows at once when a member dies or
comes back, so that is added to the last snapshot without asking any other node.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

import trio

from clusterkit import events
from clusterkit.node.overview.event_log import MAX_EVENTS, EventLog, latest_events
from clusterkit.node.overview.member_rows import AWAY, as_ending
from clusterkit.node.overview.overview import overview_of
from clusterkit.web.health import LIVING

if TYPE_CHECKING:
    from clusterkit.cluster.membership.members import Member
    from clusterkit.node.node import ClusterNode
    from clusterkit.node.overview.snapshot import EventRow, MemberRow, Snapshot

LOOK: Final = 1.0
"""Seconds for which news is collected into one snapshot."""

_NEWS: Final = (
    *(events.MemberUp, events.MemberSuspect, events.MemberDown),
    *(events.MemberLeft, events.MemberBack),
)


class Timeline:
    """The snapshots of one node's dashboard, numbered anew."""

    def __init__(self, node: ClusterNode) -> None:
        self._node = node
        self._overview = overview_of(node)
        self._gathered: Snapshot | None = None
        self._shown: Snapshot | None = None
        self._shown_at = 0.0
        self._watch = trio.Lock()  # one viewer watches for all

    def __repr__(self) -> str:
        return f"<Timeline at {self._shown.number if self._shown else 0}>"

    async def snapshot(self, after: Snapshot | None = None) -> Snapshot:
        """Return a current snapshot; see `Overview.snapshot`."""
        if after is not None and after is self._shown:
            async with self._watch:
                if after is self._shown:
                    await self._until_changed(after)
        gathered = await self._overview.snapshot()
        if self._shown is not None and gathered is self._gathered:
            return self._shown
        self._gathered = gathered
        return self._show(gathered)

    async def _until_changed(self, shown: Snapshot) -> None:
        log = EventLog(trio.current_time)
        async with self._node.events(*_NEWS) as news:
            while shown is self._shown:
                if rows := log.rows():
                    self._show(self._amended(shown, rows))
                    return
                with trio.move_on_after(LOOK):
                    await self._overview.snapshot(self._gathered)
                    return
                with trio.move_on_after(LOOK / 20):
                    async for event in news:
                        log.add(event)

    def _show(self, snapshot: Snapshot) -> Snapshot:
        number = self._shown.number + 1 if self._shown else 1
        self._shown = replace(snapshot, number=number)
        self._shown_at = trio.current_time()
        return self._shown

    def _amended(self, shown: Snapshot, news: tuple[EventRow, ...]) -> Snapshot:
        passed = trio.current_time() - self._shown_at
        members = {member.id: member for member in self._node.members.all()}
        rows = (
            _in_state(replace(row, report_age=row.report_age + passed), member)
            for row in shown.members
            if (member := members.get(row.name))
        )
        told = (_with_news(r, news) if r.name == shown.node else r for r in rows)
        return replace(shown, members=tuple(told))


def _in_state(row: MemberRow, member: Member) -> MemberRow:
    if member.state == "left":  # only a gathering shows whether it has ended
        return as_ending(row) if row.state in LIVING else row
    if row.state != member.state:
        row = replace(row, why=(f"was {row.state}; details follow",))
        if member.state in AWAY or row.state in AWAY:
            row = replace(row, report=None, problem="it was not asked yet")
    return replace(row, state=member.state, since=member.since)


def _with_news(row: MemberRow, news: tuple[EventRow, ...]) -> MemberRow:
    if row.report is None:
        return row
    known = latest_events(row.report.events, MAX_EVENTS)
    last = known[-1].number if known else 0
    # An age counts back from the report, so that of a later event is negative.
    added = (replace(e, number=last + e.number, age=-row.report_age) for e in news)
    return replace(row, report=replace(row.report, events=(*known, *added)))
