"""The rows of the dashboard's tables: chosen from a snapshot, most important first."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.node.overview.serialization import from_plain
from clusterkit.node.overview.snapshot import LimitRow

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.node.overview.snapshot import (
        ActorRow,
        Crash,
        EntityRow,
        EventRow,
        MemberRow,
        NodeReport,
        Snapshot,
        TaskRow,
    )
    from clusterkit.web.dashboard.choices import Choices

FEW: Final = 8
"""Members that fit on the screen. They keep their order when one is in trouble."""

SAME_EVENT: Final = 3.0
"""Seconds within which equal events of several nodes make one row."""

MAX_DEPTH: Final = 32
"""Levels of a supervision tree that are shown."""


class Branch(NamedTuple):
    """An actor and those that it supervises."""

    actor: ActorRow
    children: list[Branch]


class Occurrence(NamedTuple):
    """An event, its age, and the nodes that published it."""

    event: EventRow
    age: float
    nodes: list[str]


class DashboardTables:
    """The rows of a snapshot that match a viewer's choices."""

    def __init__(self, snapshot: Snapshot, choices: Choices) -> None:
        self._members = snapshot.members
        self._choices = choices
        self._reports = [
            (member, member.report)
            for member in snapshot.members
            if member.report and choices.node in {"", member.name}
        ]

    def members(self) -> list[MemberRow]:
        """Return the members; of many, those in trouble first."""
        matches = self._choices.matches
        rows = [m for m in self._members if matches(m.name, m.state, m.status)]
        if len(rows) > FEW:
            rows.sort(key=lambda m: (m.state == "alive", not (m.problem or m.status)))
        return rows

    def actors(self) -> list[tuple[str, ActorRow]]:
        """Return the actors with their nodes; those that do not run come first."""
        rows = [
            (member.name, actor)
            for member, report in self._reports
            for actor in report.actors
            if self._choices.includes(actor.name)
            and self._choices.matches(member.name, actor.name, actor.type, actor.state)
        ]
        by = self._choices.sort
        rows.sort(key=lambda r: (r[1].state == "running", -(getattr(r[1], by) or 0)))
        return rows

    def actors_left_out(self) -> int:
        """Return the number of actors that were too quiet to be reported."""
        return sum(report.actors_left_out for _, report in self._reports)

    def busiest_entities(self) -> list[tuple[str, EntityRow]]:
        """Return the entities of the chosen kind with their nodes, the busiest first."""
        rows = [
            (member.name, entity)
            for member, report in self._reports
            for entity in report.busiest_entities
            if self._choices.includes(entity.name)
        ]
        return sorted(rows, key=lambda row: row[1].rank())

    def tasks(self) -> list[tuple[float, str, TaskRow]]:
        """Return age, node and row of each task, the oldest first."""
        rows = [
            (task.age + member.report_age, member.name, task)
            for member, report in self._reports
            for task in report.tasks
            if self._choices.includes(task.actor)
            and self._choices.matches(member.name, task.actor, task.name, task.key)
        ]
        return sorted(rows, key=lambda row: -row[0])

    def tasks_left_out(self) -> int:
        """Return the number of tasks that were too new to be reported."""
        return sum(r.task_count - len(r.tasks) for _, r in self._reports)

    def limits(self, paused: Iterable[object]) -> list[LimitRow]:
        """Return each limit once: from the rows of `paused_limits`, or its latest report."""
        reports = sorted(self._reports, key=lambda each: -each[0].report_age)
        rows = {row.name: row for _, report in reports for row in report.limits}
        rows |= {row.name: row for row in (from_plain(LimitRow, p) for p in paused)}
        chosen = (row for row in rows.values() if self._choices.matches(row.name))
        return sorted(chosen, key=lambda row: row.rank())

    def crashes(self) -> list[tuple[float, str, ActorRow, Crash]]:
        """Return age, node, actor and last crash of each actor, the latest first."""
        rows = [
            (crash.age + member.report_age, member.name, actor, crash)
            for member, report in self._reports
            for actor in report.actors
            if (crash := actor.crash)
            and self._choices.includes(actor.name)
            and self._choices.matches(member.name, crash.actor, actor.type, crash.error)
        ]
        return sorted(rows, key=lambda row: row[0])

    def trees(self) -> list[tuple[str, list[Branch]]]:
        """Return the supervision trees of each node that has some; troubled first."""
        reports = self._reports
        if len(reports) > FEW:
            reports = sorted(
                reports, key=lambda r: not any(a.crash for a in r[1].actors)
            )
        return [
            (member.name, roots)
            for member, report in reports
            if self._choices.matches(member.name, *(a.name for a in report.actors))
            and (roots := _roots(report))
        ]

    def hidden_events(self) -> tuple[str, ...]:
        """Return the events that are shown only on request, by name.

        A large cluster opens and closes links all the time.
        """
        is_asked = self._choices.filter or self._choices.node
        return () if is_asked or len(self._members) <= FEW else ("link_up", "link_down")

    def events(self) -> list[Occurrence]:
        """Return the events, the latest first."""
        hidden = self.hidden_events()
        seen = [
            (event.age + member.report_age, member.name, event)
            for member, report in self._reports
            for event in report.events
            if event.name not in hidden
            and self._choices.matches(member.name, event.name, event.text)
        ]
        rows: list[Occurrence] = []
        last: dict[tuple[str, str], Occurrence] = {}
        for age, node, event in sorted(seen, key=lambda row: -row[0]):
            row = last.get((event.name, event.text))
            if row is None or row.age - age > SAME_EVENT:
                row = last[event.name, event.text] = Occurrence(event, age, [])
                rows.append(row)
            if node not in row.nodes:
                row.nodes.append(node)
        return rows[::-1]


def _roots(report: NodeReport) -> list[Branch]:
    children: dict[str, list[ActorRow]] = defaultdict(list)
    names = {actor.name for actor in report.actors}
    for actor in report.actors:
        children[actor.supervisor if actor.supervisor in names else ""].append(actor)

    def below(name: str, depth: int) -> list[Branch]:
        actors = children.pop(name, []) if depth < MAX_DEPTH else []
        return [Branch(actor, below(actor.name, depth + 1)) for actor in actors]

    return [root for root in below("", 0) if root.children]
