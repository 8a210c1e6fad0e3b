"""What `top` and `actors --watch` show: a title, and the cells of nodes and actors."""

from __future__ import annotations

import time
from collections import Counter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.cli.live.grid import Column
from clusterkit.cli.output.render import wait_text
from clusterkit.cli.output.tables import NOTHING
from clusterkit.node.overview.figures import Figure, Figures
from clusterkit.node.overview.serialization import to_plain
from clusterkit.text.units import cell_amount, cell_duration

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from clusterkit.node.overview.snapshot import ActorRow, MemberRow, Snapshot

MAX_WAITS: Final = 3
"""Waiting hosts that get a line."""

NODE_COLUMNS: Final = (
    Column("NODE", 0, is_number=False),
    Column("STATE", 0, is_number=False),
    Column("SHARE", 8),
    Column("ACTORS", 6),
    Column("ENTITIES", 9),
    Column("MSG/S", 1),
    Column("MAILBOX", 2),
    Column("DROPS/S", 5),
    Column("IN/S", 7),
    Column("OUT/S", 7),
    Column("LAG", 4),
    Column("NOTE", 3, is_number=False),
)
ACTOR_COLUMNS: Final = (
    Column("ACTOR", 0, is_number=False),
    Column("NODE", 1, is_number=False),
    Column("TYPE", 9, is_number=False),
    Column("STATE", 4, is_number=False),
    Column("MSG/S", 2),
    Column("MAILBOX", 3),
    Column("HANDLED", 8),
    Column("DROPPED", 8),
    Column("TIME", 5),
    Column("BUSY", 8),
    Column("RUNNING", 4),
    Column("RESTARTS", 6),
    Column("LAST CRASH", 7, is_number=False),
)


class LiveRow(NamedTuple):
    """Cells by header, the numbers to sort by, and whether it needs attention."""

    cells: Mapping[str, str]
    numbers: Mapping[str, float]
    is_alarming: bool


class LivePage(NamedTuple):
    """The rows at one moment.

    Attributes:
        left_out: The number of actors that nodes have left out.
        lead: The lines about waiting hosts and durable kinds, each with whether it needs
            attention.
    """

    title: str
    nodes: Sequence[LiveRow] = ()
    actors: Sequence[LiveRow] = ()
    left_out: int = 0
    lead: Sequence[tuple[str, bool]] = ()


def cluster_page(snapshot: Snapshot) -> LivePage:
    """Return the page of `top`."""
    reports = {m.name: m.report for m in snapshot.members if m.report}
    states = Counter(map(_state, snapshot.members))
    rate = sum(report.message_rate for report in reports.values())
    streamed = sum(report.stream_rate for report in reports.values())
    in_streams = f" ({cell_amount(streamed)} in streams)" if streamed else ""
    title = [
        snapshot.node,
        ", ".join(f"{n} {state}" for state, n in sorted(states.items())),
        f"{cell_amount(rate)} msg/s{in_streams}",
        f'ring "{snapshot.ring}"' if snapshot.ring else "no ring",
        time.strftime("%H:%M:%S"),
        f"every {snapshot.interval:.3g} s",
    ]
    losses = [f"{d.name} {d.text}" for d in snapshot.departures if d.is_alarming]
    alarms = [*_waits(snapshot), *losses[:MAX_WAITS]]
    return LivePage(
        " · ".join(title),
        [_node_row(member) for member in snapshot.members],
        [
            _actor_row(name, actor, has_rate=report.period > 0)
            for name, report in reports.items()
            for actor in report.actors
        ],
        sum(report.actors_left_out for report in reports.values()),
        [*((line, True) for line in alarms), *_lead(Figures(snapshot))],
    )


def _waits(snapshot: Snapshot) -> list[str]:
    lines = [wait_text(to_plain(wait)) for wait in snapshot.waits]
    if lines[MAX_WAITS:]:
        lines[MAX_WAITS:] = [f"{len(lines)} hosts wait in all  → entities"]
    return lines


def _lead(figures: Figures) -> list[tuple[str, bool]]:
    """Return a line for the store, and one for each subject with the command that lists it."""
    if not figures.kinds:
        return []
    hosts, rate = figures.troubled_hosts, figures.commit_rate
    store = f"{figures.store} for {hosts}" if hosts else figures.store
    store += f" · {NOTHING if rate is None else cell_amount(rate)} commits/s"
    if figures.commit_time is not None:
        store += f" · latency {cell_duration(figures.commit_time)}"
    lines = [(f"{'store':<11}{store}", figures.store != "up")]
    for subject, group in figures.subjects.items():
        rare = "queued", "held"  # left out for 80 columns
        shown = [f for f in group if f.number or f.state not in rare]
        text = f"{subject:<11}{', '.join(map(_counted, shown)):<41}"
        listed = [f for f in group if f.state != "failed"]  # those have left the store
        worst = max(listed, key=lambda f: (f.tone == "bad", f.tone, f.number or 0))
        if worst.number:
            which = "--failed" if worst.tone == "bad" else f"--of {worst.kind}"
            text += f"  → {subject} {which}"
        lines.append((text.rstrip(), any(figure.tone for figure in group)))
    if figures.missing:
        lines.append((f"these figures leave out {figures.missing}", True))
    return lines


def _counted(figure: Figure) -> str:
    number = NOTHING if figure.number is None else cell_amount(figure.number)
    return f"{number}{'+' if figure.is_capped else ''} {figure.state}"


def actors_page(
    node: str, actors: Sequence[Mapping[str, Any]], rates: Mapping[str, float]
) -> LivePage:
    """Return the page of `actors --watch`, given the result of `actors`."""
    rows = []
    for actor in actors:
        counts = ("mailbox", "handled", "dropped", "restarts")
        numbers = {name.upper(): actor[name] for name in counts if name in actor}
        if actor["name"] in rates:
            numbers["MSG/S"] = rates[actor["name"]]
        cells = {
            "ACTOR": actor["name"],
            "TYPE": actor["type"],
            "STATE": actor["state"],
            "MSG/S": NOTHING,
            "RUNNING": _running(actor["handler_age"]),
        }
        cells |= {header: cell_amount(number) for header, number in numbers.items()}
        rows.append(LiveRow(cells, numbers, actor["state"] != "running"))
    return LivePage(f"actors of {node} · {time.strftime('%H:%M:%S')}", actors=rows)


def _running(age: float | None) -> str:
    """Return the age of a handler. Short ones would only make the column flicker."""
    return cell_duration(age) if age is not None and age >= 1 else ""


def _state(member: MemberRow) -> str:
    if member.state == "alive":
        return member.status or "alive"
    return "stopped" if member.state == "left" else member.state


def _node_row(member: MemberRow) -> LiveRow:
    note, report = member.problem, member.report
    if member.state != "alive":
        note = ": ".join([f"for {cell_duration(member.since)}", *member.why[-1:]])
    elif note and report:
        note = f"{cell_duration(member.report_age)} old: {note}"
    elif report and report.overload_rate:
        note = f"overloaded: refuses {cell_amount(report.overload_rate)} calls/s"
    cells = {
        "NODE": member.name,
        "STATE": _state(member),
        "SHARE": f"{member.share:.1%}",
        "NOTE": note,
    }
    if report is None:
        return LiveRow(cells, {}, is_alarming=True)
    rates = {
        "MSG/S": cell_amount(report.message_rate),
        "IN/S": f"{cell_amount(report.traffic.received_bytes)}B",
        "OUT/S": f"{cell_amount(report.traffic.sent_bytes)}B",
    }
    cells |= rates if report.period else dict.fromkeys(rates, NOTHING)
    cells |= {
        "ACTORS": cell_amount(report.actor_count),
        "ENTITIES": cell_amount(report.entity_count) if report.entity_count else "",
        "DROPS/S": cell_amount(report.drop_rate) if report.drop_rate else "",
        "MAILBOX": cell_amount(report.mailbox),
        "LAG": cell_duration(report.loop_lag),
    }
    numbers = {"MSG/S": report.message_rate, "MAILBOX": report.mailbox}
    return LiveRow(cells, numbers, bool(note or member.status))


def _state_of(actor: ActorRow) -> str:
    if actor.failed_workers:
        return f"{actor.failed_workers} of {actor.entities} failed"
    if actor.busy_workers is not None:
        return f"{actor.busy_workers} of {actor.entities} busy"
    return actor.state if actor.entities is None else f"{actor.entities} active"


def _actor_row(node: str, actor: ActorRow, *, has_rate: bool) -> LiveRow:
    crash = actor.crash
    cells = {
        "ACTOR": actor.name,
        "NODE": node,
        "TYPE": actor.type,
        "STATE": _state_of(actor),
        "MSG/S": cell_amount(actor.rate) if has_rate else NOTHING,
        "MAILBOX": cell_amount(actor.mailbox),
        "TIME": cell_duration(actor.handler_time),
        "BUSY": f"{actor.busy:.0%}" if actor.is_timed else NOTHING,
        "RUNNING": _running(actor.handler_age),
        "RESTARTS": cell_amount(actor.restarts),
        "LAST CRASH": f"{crash.error} ({cell_duration(crash.age)} ago)"
        if crash
        else "",
    }
    numbers = {
        "MSG/S": actor.rate,
        "MAILBOX": actor.mailbox,
        "TIME": actor.handler_time or 0.0,
        "BUSY": actor.busy,
        "RESTARTS": actor.restarts,
    }
    return LiveRow(
        cells, numbers, actor.state != "running" or bool(actor.failed_workers)
    )
