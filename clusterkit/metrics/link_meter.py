"""The links of a node, by peer.

Only members of the ring have series of their own. A link may be dropped and made again
with new counters, so the meter adds what each has counted since the last reading.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from clusterkit.metrics.series import OTHER

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

    from clusterkit.metrics.series import Sample
    from clusterkit.net.link import Link
    from clusterkit.net.peer import LinkStatistics

MAX_PEERS: Final = 128
"""The most peers that get series of their own. Each has 13."""

_STATES: Final = ("up", "connecting", "down", "given_up", "idle")
_COUNTED: Final = (
    "reconnects",
    "sent_bytes",
    "received_bytes",
    "sent_messages",
    "received_messages",
)


class LinkMeter:
    """Keeps the totals of each peer across its links."""

    def __init__(self) -> None:
        self._last: dict[Link, LinkStatistics] = {}
        self._totals: dict[str, Counter[str]] = {}

    def samples(
        self, links: Iterable[Link], members: Collection[str]
    ) -> Iterator[Sample]:
        """Yield the present values."""
        for name in self._totals.keys() - {OTHER, *members}:
            del self._totals[name]
        former, self._last = self._last, {}
        groups: dict[str, list[Link]] = {}
        for link in dict.fromkeys([*former, *links]):
            name, now = self._label(link.name, members), link.statistics()
            totals = self._totals.setdefault(name, Counter())
            for field in _COUNTED:
                before = getattr(former[link], field) if link in former else 0
                totals[field] += getattr(now, field) - before
            if not link.gone:
                self._last[link] = now
                groups.setdefault(name, []).append(link)
        for name, totals in self._totals.items():
            yield from self._gauges(name, groups.get(name, []))
            for field, n in totals.items():
                yield f"link_{field}_total", (name,), n

    def _label(self, name: str, members: Collection[str]) -> str:
        has_room = name in self._totals or len(self._totals) < MAX_PEERS
        return name if has_room and name in members else OTHER

    def _gauges(self, name: str, links: list[Link]) -> Iterator[Sample]:
        states, rows = Counter(map(_state, links)), [self._last[each] for each in links]
        for state in _STATES:
            yield "links", (name, state), states[state]
        yield "link_queued_bytes", (name,), sum(r.outbox_bytes for r in rows)
        yield "link_unacknowledged_bytes", (name,), sum(r.unacked_bytes for r in rows)
        if trips := [r.round_trip for r in rows if r.round_trip is not None]:
            yield "link_round_trip_seconds", (name,), max(trips)


def _state(link: Link) -> str:
    is_idle = link.state == "connecting" and not link.needs_connection
    return "idle" if is_idle else link.state
