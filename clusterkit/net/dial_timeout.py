"""Limits how long a dial may take: a distant node gets more time than a near one.

A short limit finds out soon that a host is silent, but a node on another continent
needs longer. So the limits follow from how long connecting took.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeVar

import trio

from clusterkit.stalls import AwakeTimeout

if TYPE_CHECKING:
    from clusterkit.names import Address
    from clusterkit.net.transport import Connector, Stream

V = TypeVar("V")

MARGIN: Final = 4
"""A limit is this many times as long as connecting took last. Connecting needs one
round trip; the handshake needs two, with TLS three."""

STEPS: Final = (1, 2, 4)
"""Limits for connecting to an address that has never answered, in turn, as multiples of
`dial_timeout`."""

PATIENCE: Final = 20
"""Number of dials without an answer, in a row, after which it is no longer assumed that
an address is as near as before. Then `STEPS` apply again."""

MAX_ADDRESSES: Final = 4_096
"""Number of addresses that are remembered. A new one replaces the oldest."""


class DialTimes:
    """Remembers how long connecting to each address took.

    Args:
        least: The shortest limit, in seconds: `dial_timeout`.
    """

    def __init__(self, least: float) -> None:
        self._least = least
        # By address, oldest first.
        self._took: dict[Address, float] = {}
        self._unanswered: dict[Address, int] = {}

    def __repr__(self) -> str:
        return f"<DialTimes of {len(self._took)} addresses>"

    def to_connect(self, address: Address) -> float:
        """Return how many seconds connecting to an address may take."""
        took, unanswered = self._took.get(address), self._unanswered.get(address, 0)
        if took is None or unanswered >= PATIENCE:
            return self._least * STEPS[unanswered % len(STEPS)]
        return min(self.to_shake_hands(took), self._least * STEPS[-1])

    def to_shake_hands(self, took: float) -> float:
        """Return how many seconds the handshake may take.

        Args:
            took: The seconds that connecting took.
        """
        return max(self._least, MARGIN * took)

    def note_answer(self, address: Address, took: float) -> None:
        """Remember how many seconds connecting took."""
        self._unanswered.pop(address, None)
        _put(self._took, address, took)

    def note_silence(self, address: Address) -> None:
        """Count a dial that was not answered."""
        _put(self._unanswered, address, self._unanswered.get(address, 0) + 1)


class TimedDial:
    """Connects to an address within a time limit, which then applies to the handshake.

    Call `connect` and complete the handshake inside of `timeout`. If that ends it,
    `timeout_text` says why.

    Args:
        connector: Opens the stream.

    Attributes:
        timeout: Ends its block when the time is up.
        scope: The scope of that block.
        took: The seconds that connecting took, None before that.
    """

    def __init__(self, times: DialTimes, connector: Connector) -> None:
        self.timeout = AwakeTimeout()
        self.scope = self.timeout.scope
        self.took: float | None = None
        self._times = times
        self._connector = connector
        self._limit = 0.0
        self._since = 0.0  # when the connecting or the handshake began

    def __repr__(self) -> str:
        return f"<TimedDial took={self.took} limit={self._limit:g}>"

    @property
    def is_far(self) -> bool:
        """Whether connecting took so long that the handshake gets additional time."""
        return self.took is not None and self._limit == MARGIN * self.took

    async def connect(self, address: Address) -> Stream:
        """Open a connection; see `Transport.connect`."""
        self.took = None
        self._set_limit(self._times.to_connect(address))
        try:
            stream = await self._connector.connect(address)
        except trio.Cancelled:
            if trio.current_time() >= self.scope.deadline:
                self._times.note_silence(address)
            raise
        self.timeout.count()
        self.took = trio.current_time() - self._since - self.timeout.stalled
        self._times.note_answer(address, self.took)
        self._set_limit(self._times.to_shake_hands(self.took))
        return stream

    def timeout_text(self) -> str:
        """Return what was not done in time, and how long that was awaited."""
        waited = f"{trio.current_time() - self._since:.2g} s"
        if self.took is None:
            return f"no answer within {waited}"
        text = f"it accepted the connection, but no handshake within {waited}"
        if self.is_far:
            text += f"; the way is slow: connecting alone took {self.took:.2g} s"
        return text

    def _set_limit(self, seconds: float) -> None:
        self._limit = seconds
        self._since = trio.current_time()
        self.timeout.restart(seconds)


def _put(values: dict[Address, V], address: Address, value: V) -> None:
    """Store a value as the newest; drop the oldest if there are too many."""
    values.pop(address, None)
    values[address] = value
    if len(values) > MAX_ADDRESSES:
        del values[next(iter(values))]
