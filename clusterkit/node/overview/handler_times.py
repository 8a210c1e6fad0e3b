"""Measures how much time actors spend in their handlers, while reports are asked for."""

from __future__ import annotations

from collections import defaultdict
from math import inf
from typing import TYPE_CHECKING, Final

from clusterkit.actors.middleware import Middleware
from clusterkit.cluster.reserved_names import INSPECT
from clusterkit.runtime.process.crash_history import group_of

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterator, Mapping

    from clusterkit.actors.middleware import Message

TIMED_FOR: Final = 2.5
"""Seconds after a reading in which handlers are timed. In a small cluster, readings are so
frequent that handlers are timed without a gap. In a large one, they are timed only part of
the time."""

FIRST_PERIOD: Final = 1.0
"""Seconds that the first reading covers. It knows only the running handlers."""

_INSPECTION: Final = f"{INSPECT}:"


class HandlerTimes(Middleware):
    """Measures the time in the handlers of each actor.

    Streams last too long to count. An operator's request, such as the dashboard's own, passes
    middleware but runs no handler.
    """

    sampled = True

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._read_at = -inf
        # By actor and event: seconds, messages that were timed, all messages, and those of
        # the seconds that came after the previous reading.
        self._sums: dict[str, dict[str, list[float]]] = {}
        self._means: dict[str, float] = {}
        self._long: dict[
            str, int
        ] = {}  # handlers that ran during all of the last period

    def incoming(self, message: Message) -> Iterator[None]:
        """Time a handler."""
        if message.kind in ("stream", "watch") or message.event.startswith(_INSPECTION):
            return
        began = self._now()
        try:
            yield
        finally:
            of_actor = self._sums.setdefault(group_of(message.actor), {})
            event = message.event if message.is_known else ""
            sums = of_actor.setdefault(event, [0.0, 0, 0, 0.0])
            sums[0] += (now := self._now()) - began
            sums[1] += 1
            sums[2] += 1
            sums[3] += now - max(began, self._read_at)

    def unseen(self, message: Message, n: int) -> None:
        """Count untimed messages, so a frequent handler has its true weight in the mean."""
        if sums := self._sums.get(group_of(message.actor), {}).get(message.event):
            sums[2] += n

    def read(
        self,
        actors: Container[str],
        rates: Mapping[str, float],
        ages: Mapping[str, list[float]],
        period: float,
    ) -> tuple[dict[str, float], dict[str, float]]:
        """Return each actor's latest mean, and its share of the period in handlers.

        Args:
            actors: The actors that exist. All others are forgotten.
            rates: The messages that they have handled in a second.
            ages: The ages of their running handlers.
            period: Seconds since the previous reading; 0 if there was none.
        """
        sums, self._sums, self._read_at = self._sums, {}, self._now()
        period = period or FIRST_PERIOD
        shares: dict[str, float] = defaultdict(float)
        for name, events in sums.items():
            seconds = sum(spent / timed * n for spent, timed, n, _ in events.values())
            self._means[name] = seconds / sum(n for _, _, n, _ in events.values())
            shares[name] = (
                sum(s / timed * n for _, timed, n, s in events.values()) / period
            )
        self._means = {n: mean for n, mean in self._means.items() if n in actors}
        for name, running in ages.items():
            shares[name] += sum(min(age / period, 1.0) for age in running)
            # A long handler may have begun before the timing did, and have ended since.
            shares[name] = max(shares[name], min(self._long.get(name, 0), len(running)))
        self._long = {n: sum(age >= period for age in a) for n, a in ages.items()}
        if period > TIMED_FOR:  # some handlers were not timed
            for name, rate in rates.items():
                estimate = rate * min(self._means.get(name, 0.0), period)
                shares[name] = max(shares[name], estimate)
        return self._means, shares
