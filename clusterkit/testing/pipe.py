"""Bytes on their way through the simulated network.

A `Pipe` carries one direction of a stream, from the write until the read. The `Courier`
delivers the segments of all pipes when they are due, with one heap and one task for the
whole network. `route.py` computes how long a segment takes. Invariant: like TCP, a pipe
never changes the order of segments.
"""

from __future__ import annotations

import zlib
from collections import deque
from heapq import heappop, heappush
from itertools import count
from math import inf
from typing import TYPE_CHECKING, Final, Protocol

import trio

from clusterkit.testing.route import INSTANT, next_try

if TYPE_CHECKING:
    from clusterkit.testing.route import Route
    from clusterkit.testing.stream import MemoryStream

FIN: Final = b""
"""Marks the end of the stream in a pipe: the sender has closed its end."""

RST: Final = None
"""Marks a reset in a pipe: the sender's end is gone."""


class Pipe:
    """One direction of a connection: the segments on their way and the arrived bytes.

    Args:
        route: Determines the delays.
        number: The pipe's number, for the checksum of the traffic.
        room: Size of the buffer.

    Attributes:
        room: Bytes that the sender can still write. A byte uses room until the receiver
            has read it and its acknowledgement can return. So this one limit stands for
            the buffers of both operating systems.
        arrived: Segments that the receiver can read.
        ended: Whether the end of the stream has arrived.
        severed: Whether all bytes are dropped, in silence.
        sender: The end that writes.
        receiver: The end that reads.
    """

    __slots__ = (
        "_flight",
        "_stalled",
        "_unacknowledged",
        "arrived",
        "courier",
        "ended",
        "number",
        "receiver",
        "room",
        "route",
        "sender",
        "severed",
    )

    sender: MemoryStream
    receiver: MemoryStream

    def __init__(self, route: Route, courier: Courier, number: int, room: int) -> None:
        self.route = route
        self.courier = courier
        self.number = number
        self.room = room
        self.arrived: list[bytes] = []
        self.ended = False
        self.severed = False
        self._flight: deque[tuple[float, bytes | None]] = deque()
        self._stalled = inf
        self._unacknowledged = 0
        route.pipes[self] = None

    def send(self, segment: bytes | None) -> None:
        """Send a segment.

        Args:
            segment: Bytes, `FIN` or `RST`.
        """
        if segment:
            self.room -= len(segment)
            self.courier.count(self, segment)
        if self.severed:
            return
        route = self.route
        if route.direct and not self._flight:
            self._arrive(segment)
            return
        seconds = route.travel_time()
        if seconds < INSTANT and not self._flight and not route.blocked:
            self._arrive(segment)
            return
        due = trio.current_time() + seconds
        self._flight.append((due, segment))
        # Only register the first segment, since later ones cannot overtake it.
        if len(self._flight) == 1:
            self.courier.expect(due, self)

    def deliver(self, now: float) -> None:
        """Deliver the segments that are due; called by the courier only.

        Args:
            now: The current time, by trio's clock.
        """
        if self.route.blocked:
            self._stalled = now
            return
        while self._flight and self._flight[0][0] <= now:
            self._arrive(self._flight.popleft()[1])
        if self._flight:
            self.courier.expect(self._flight[0][0], self)

    def resume(self) -> None:
        """Continue after a partition, at TCP's next retransmission."""
        self.sender.incoming.acknowledge(0)
        if self._stalled < inf:
            due = next_try(self._stalled, trio.current_time())
            self._stalled = inf
            self.courier.expect(due + self.route.travel_time(), self)

    def take(self) -> bytes:
        """Return the arrived bytes, which makes room for the sender."""
        arrived, self.arrived = self.arrived, []
        data = arrived[0] if len(arrived) == 1 else b"".join(arrived)
        rng, short = self.route.rng, self.courier.short
        if short and len(data) > 1 and rng.random() < short:
            size = rng.randrange(1, len(data))
            self.arrived.append(data[size:])
            data = data[:size]
        self.acknowledge(len(data))
        return data

    def acknowledge(self, size: int) -> None:
        """Return room to the sender, or later if a partition blocks acknowledgements.

        Args:
            size: Bytes that were read.
        """
        self._unacknowledged += size
        if self.severed or self.receiver.outgoing.route.blocked:
            return
        if not self.room:  # a writer waits only then
            self.sender.wake_writer()
        self.room += self._unacknowledged
        self._unacknowledged = 0

    def lose(self) -> None:
        """Drop all segments that have not arrived."""
        self._flight.clear()

    def tear(self) -> None:
        """Keep a random first part of the unread bytes and drop the rest.

        When a real reset arrives, the receiver may have all, some or none of the
        earlier bytes.
        """
        segments = self.arrived + [data for _, data in self._flight if data]
        data = b"".join(segments)
        rng = self.route.rng
        keep = rng.choice((0, len(data), rng.randint(0, len(data))))
        self.arrived = [data[:keep]] if keep else []
        self.lose()

    def _arrive(self, segment: bytes | None) -> None:
        receiver = self.receiver
        if receiver.gone:
            # As TCP does: answer data with a reset, and do not answer a FIN or a reset.
            if segment:
                receiver.outgoing.send(RST)
        elif segment is None:
            receiver.reset("reset by the peer")
        else:
            if segment:
                self.arrived.append(segment)
            else:
                self.ended = True
            receiver.wake_reader()


class Due(Protocol):
    """Something that the courier delivers: a pipe's segments, or a datagram."""

    def deliver(self, now: float) -> None:
        """Deliver what is due at `now`, by trio's clock."""
        ...


class Courier:
    """Delivers the segments and datagrams of a network, and counts them.

    Args:
        short: Probability that a write accepts, or a read returns, only a part of what
            it could.

    Attributes:
        short: As given.
        driven: Whether a `VirtualClock` calls `deliver`. If not, the courier starts a
            task for that, which works with every trio clock.
        segments: How many writes and datagrams were sent.
        bytes: How many bytes these had.
        checksum: A CRC over all of them.
    """

    def __init__(self, *, short: float = 0.0) -> None:
        self.short = short
        self.driven = False
        self.segments = 0
        self.bytes = 0
        self.checksum = 0
        self._heap: list[tuple[float, int, Due]] = []
        self._order = count()
        self._timer: trio.CancelScope | None = None

    def count(self, pipe: Pipe, segment: bytes) -> None:
        """Add a segment to the totals and the checksum."""
        self.segments += 1
        self.bytes += len(segment)
        self.checksum = zlib.crc32(segment, self.checksum ^ pipe.number)

    def checkin(self, datagram: bytes, sender: str) -> None:
        """Add a datagram to the totals and the checksum."""
        self.segments += 1
        self.bytes += len(datagram)
        self.checksum = zlib.crc32(sender.encode() + datagram, self.checksum)

    @property
    def next_due(self) -> float:
        """The time of the next delivery, by trio's clock; infinite without one."""
        return self._heap[0][0] if self._heap else inf

    def expect(self, due: float, what: Due) -> None:
        """Schedule a delivery.

        Args:
            due: When to call `what.deliver`, by trio's clock.
            what: A pipe or a datagram.
        """
        heappush(self._heap, (due, next(self._order), what))
        if self.driven:
            return
        if self._timer is None:
            self._timer = trio.CancelScope()
            # A system task needs no nursery, so a network can be created anywhere. It
            # ends with the trio run.
            trio.lowlevel.spawn_system_task(self._run)
        elif due < self._timer.deadline:
            self._timer.deadline = due

    def deliver(self, now: float) -> None:
        """Deliver everything that is due by `now`, give or take an `INSTANT`."""
        now += INSTANT
        while self._heap and self._heap[0][0] <= now:
            heappop(self._heap)[2].deliver(now)

    async def _run(self) -> None:
        try:
            while True:
                with trio.CancelScope(deadline=self.next_due) as self._timer:
                    await trio.sleep_forever()
                self.deliver(trio.current_time())
        finally:
            self._timer = None
