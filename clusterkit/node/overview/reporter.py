"""Makes the report of this node. It measures only while reports are asked for."""

from __future__ import annotations

from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING, Final, TypeVar

from clusterkit.node.overview.actor_rows import ActorCounts, first_rows, oldest_tasks
from clusterkit.node.overview.departure_rows import seen_departures
from clusterkit.node.overview.event_log import latest_events
from clusterkit.node.overview.handler_times import TIMED_FOR, HandlerTimes
from clusterkit.node.overview.keepalive import Keepalive
from clusterkit.node.overview.serialization import MAX_ITEMS
from clusterkit.node.overview.snapshot import LinkRow, NodeReport, TrafficRates
from clusterkit.node.overview.workload import Workload

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.node.by_need import KindMeter
    from clusterkit.node.optional_parts import OptionalParts
    from clusterkit.node.overview.event_log import EventLog
    from clusterkit.runtime.runtime import Runtime

K = TypeVar("K")

MAX_ROWS: Final = 60
"""Actors in a report, without their supervisors."""

MIN_PERIOD: Final = 0.5
SECONDS_PER_ACTOR: Final = 1 / 5000
"""One reading of the counters is reused for `MIN_PERIOD` seconds. A node with many actors
reuses it for longer, because a reading takes about a microsecond for each actor."""

_TRAFFIC: Final = ("sent_messages", "received_messages", "sent_bytes", "received_bytes")


class Reporter:
    """Turns the counters of a node into rates.

    Args:
        runtime: The node's runtime.
        optional: Its optional parts.
        events: Its latest events.
        lag: Returns the lag of its event loop.
    """

    def __init__(
        self,
        runtime: Runtime,
        optional: OptionalParts,
        events: EventLog,
        lag: Callable[[], float],
    ) -> None:
        self._runtime = runtime
        self._optional = optional
        self._events = events
        self._lag = lag
        self._memory = Keepalive(runtime, lambda stack: stack.callback(self._forget))
        self._timing = Keepalive(
            runtime,
            lambda stack: stack.enter_context(runtime.middleware.added(self._times)),
        )
        self._forget()

    def __repr__(self) -> str:
        return f"<Reporter {'idle' if self._reading is None else 'measuring'}>"

    def _forget(self) -> None:
        self._reading: NodeReport | None = None
        self._read_at = self._due = -inf
        self._times = HandlerTimes(self._runtime.now)
        self._handled: dict[str, int] = {}
        self._carried: dict[tuple[str, str], int] = {}
        self._dropped = self._streamed = self._refused = 0
        self._kinds: KindMeter | None = None

    def report(self, rows: int, interval: float) -> NodeReport:
        """Return the report.

        Args:
            rows: How many actors the report may list. This also bounds its other lists.
            interval: Seconds until the next report will be asked for.
        """
        now = self._runtime.now()
        self._memory.extend(2 * (interval + TIMED_FOR))
        if self._reading is None or now >= self._due:
            self._reading = self._read(now - self._read_at if self._reading else 0.0)
            count = self._reading.actor_count + self._reading.entity_count
            pause = count * SECONDS_PER_ACTOR if self._reading.period else 0.0
            self._read_at, self._due = now, now + max(MIN_PERIOD, pause)
            self._timing.extend(TIMED_FOR)
        whole = self._reading
        actors, links = first_rows(whole.actors, rows), whole.links[: 2 * rows]
        return replace(
            whole,
            age=now - self._read_at,
            actors=actors,
            actors_left_out=whole.actors_left_out + len(whole.actors) - len(actors),
            links=tuple(sorted(links, key=lambda link: link.peer)),
            links_left_out=len(whole.links) - len(links),
            events=latest_events(whole.events, rows),
            tasks=whole.tasks[:rows],
            kinds=whole.kinds[: MAX_ITEMS if rows else 0],
            limits=whole.limits[:rows],
            waits=whole.waits[:rows],
            busiest_entities=whole.busiest_entities[:rows],
            departures=seen_departures(self._runtime)[:rows],
        )

    def _read(self, period: float) -> NodeReport:
        """Return a report whose actors and links are sorted with the most notable first."""
        runtime = self._runtime
        counts = ActorCounts(runtime, self._optional.statistics())
        rates = _rates(self._handled, counts.handled, period)
        work = Workload(runtime.registry)
        means, shares = self._times.read(counts.handled, rates, work.ages, period)
        actors = counts.ranked(rates, means, shares, work.ages, MAX_ROWS)
        links = self._links(period)
        before, self._dropped = self._dropped, sum(runtime.drop_counts.dropped.values())
        self._handled = counts.handled
        streamed, self._streamed = self._streamed, runtime.inbound.streams.messages
        refused, self._refused = self._refused, runtime.drop_counts.busy["overload"]
        kinds = self._kinds = self._kinds or self._optional.meter()
        return NodeReport(
            period=period,
            loop_lag=self._lag(),
            rate=sum(rates.values()),
            drop_rate=(self._dropped - before) / period if period else 0.0,
            mailbox=sum(counts.queued.values()),
            traffic=TrafficRates(
                **{n: sum(getattr(link.traffic, n) for link in links) for n in _TRAFFIC}
            ),
            actor_count=len(counts.processes),
            entity_count=sum(kind.active for kind in counts.kinds.values()),
            actors=tuple(actors.values()),
            actors_left_out=len(counts.handled)
            + len(runtime.crashes.given_up)
            - len(actors),
            links=tuple(sorted(links, key=_interest, reverse=True)),
            links_left_out=0,
            events=self._events.rows(),
            task_count=sum(
                len(tasks.runs) for tasks in runtime.registry.tasks.values()
            ),
            tasks=oldest_tasks(runtime.registry, MAX_ROWS),
            stream_rate=(self._streamed - streamed) / period if period else 0.0,
            store=kinds.health() if kinds else "",
            kinds=kinds.rows(period) if kinds else (),
            limits=kinds.limits() if kinds else (),
            overload_rate=(self._refused - refused) / period if period else 0.0,
            waits=self._optional.waits(of_others=True),
            busiest_entities=work.busiest_entities(MAX_ROWS),
        )

    def _links(self, period: float) -> list[LinkRow]:
        links = self._runtime.kernel.links()
        carried = {(link.peer, n): getattr(link, n) for link in links for n in _TRAFFIC}
        rates, self._carried = _rates(self._carried, carried, period), carried
        return [
            LinkRow(
                peer=link.peer,
                state=link.state,
                traffic=TrafficRates(
                    **{n: rates.get((link.peer, n), 0.0) for n in _TRAFFIC}
                ),
                queued=link.outbox,
                queued_bytes=link.outbox_bytes,
                round_trip=link.round_trip,
                reconnects=link.reconnects,
            )
            for link in links
        ]


def _interest(link: LinkRow) -> tuple[bool, int, float]:
    carried = link.traffic.sent_bytes + link.traffic.received_bytes
    return link.state != "up", link.queued, carried


def _rates(before: dict[K, int], now: dict[K, int], period: float) -> dict[K, float]:
    """Return the rates of the counters that have changed; a counter that fell was reset."""
    if not period:
        return {}
    return {
        key: (count - old if count > old else count) / period
        for key, count in now.items()
        if count != (old := before.get(key, 0))
    }
