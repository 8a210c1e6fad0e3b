"""Removes from a snapshot what only operators may see.

This happens before rows are filtered, grouped or rendered. So no template can leak a
hidden text, and the filter cannot be used to guess one.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from clusterkit.cluster.readiness import ENDING, OFFLINE
from clusterkit.node.overview.snapshot import Crash, EventRow, HostWaitRow
from clusterkit.runtime.process.crash_history import group_of
from clusterkit.web.health import LIVING

if TYPE_CHECKING:
    from clusterkit.node.overview.snapshot import ActorRow, MemberRow, Snapshot

_SUBJECT: Final = re.compile(r"(?:peer|name|kind)=[\w.-]+(?= |$)")
"""The first field of an event, if it is a plain name. An entity's name has a slash."""


def redacted(snapshot: Snapshot) -> Snapshot:
    """Return a snapshot as everybody may see it."""
    return replace(snapshot, members=tuple(map(_member, snapshot.members)))


def _member(member: MemberRow) -> MemberRow:
    report = member.report
    if report is not None:
        actors, events = map(_actor, report.actors), map(_event, report.events)
        tasks = (replace(t, actor=group_of(t.actor), key="") for t in report.tasks)
        report = replace(
            report, actors=tuple(actors), events=tuple(events), tasks=tuple(tasks)
        )
        report = replace(report, waits=tuple(map(_wait, report.waits)))
        report = replace(report, busiest_entities=())
    status = member.status and (ENDING if member.status == ENDING else OFFLINE)
    is_online = member.state in LIVING and not status
    return replace(
        member,
        address=member.address if is_online else "",  # as in `/list`
        status=status,
        problem=member.problem and "no current report",
        report=report,
    )


def _actor(actor: ActorRow) -> ActorRow:
    if actor.crash is None:
        return actor
    age = actor.crash.age
    crash = Crash(actor=actor.name, event="", error="", traceback="", age=age)
    return replace(actor, crash=crash)


def _wait(wait: HostWaitRow) -> HostWaitRow:
    host, peer = wait.host.partition("@")[0], wait.peer.partition("@")[0]
    return HostWaitRow(
        host=host, peer=peer, kinds=wait.kinds, cause=wait.cause, reason=""
    )


def _event(event: EventRow) -> EventRow:
    subject = _SUBJECT.match(event.text)
    text = subject[0] if subject else ""
    return EventRow(number=event.number, age=event.age, name=event.name, text=text)
