"""Test traffic between two nodes that detects every lost or damaged message.

The sizes and contents of all messages follow from a seed, so the receiver knows what
must come next. A lost, repeated, reordered or changed message is an error there.
"""

from __future__ import annotations

from random import Random
from time import monotonic

import trio

from clusterkit import GenServer, call, cast
from clusterkit.events import LinkDown, LinkUp

SMALL, LARGE = 10, 300 * 1024
SIZES = ((100, 90), (5_000, 9), (60_000, 0.9), (LARGE, 0.1))
"""Most bytes of a message, with weights; the average is about 1 KB."""

CALLERS = 4
CALLS = 0.1
"""Share of the messages that are calls."""

FENCE = 500
"""Casts after which the sender waits until all have arrived. Otherwise it would queue
more during an outage than a mailbox accepts afterwards."""

TIMEOUT = 120.0

CONFIG = {"ping_after": 0.1, "dead_after": 0.3, "down_after": TIMEOUT}
"""Silence is detected soon, but a busy machine does not make a peer count as down."""


def messages(seed, line):
    """Yield the number and the content of each message of a line, without end."""
    rng = Random(f"{seed}/{line}")
    most, weights = zip(*SIZES, strict=True)
    number = 0
    while True:
        (size,) = rng.choices(most, weights)
        number += 1
        # Without zero bytes, so that skipped bytes result in an invalid frame length.
        yield number, bytes([number % 255 + 1]) * rng.randint(SMALL, size)


class Receiver(GenServer):
    """Receives the lines of a peer and checks every message.

    Args:
        seed: The seed of the messages.

    Attributes:
        received: Line → number of its messages.
        faults: Descriptions of unexpected messages.
    """

    def __init__(self, seed):
        self.seed = seed
        self.received = {}
        self.faults = []
        self._lines = {}

    def _check(self, line, number, blob):
        expected = self._lines.setdefault(line, messages(self.seed, line))
        due, content = next(expected)
        if (number, blob) != (due, content):
            self.faults.append(f"line {line}: {number} of {len(blob)} where {due} was")
        self.received[line] = number

    @cast
    async def put(self, line, number, blob):
        self._check(line, number, blob)

    @call
    async def ask(self, line, number, blob):
        self._check(line, number, blob)
        return [line, number]

    @call
    async def fence(self, line):
        return self.received[line]


class Sender:
    """Sends messages to the `Receiver` of a peer, in several lines.

    Args:
        node: The sending node.
        peer: The name of the receiving node.
        count: Least number of messages.
        seed: The seed of the messages.
        more: Called after `count` messages; as long as it returns true, more are sent.

    Attributes:
        sent: Line → number of its accepted messages.
    """

    def __init__(self, node, peer, count, seed, more):
        self.sent = {}
        self._node, self._receiver = node, f"receiver@{peer}"
        self._seed, self._more = seed, more
        self._calls = int(count * CALLS) // CALLERS
        self._casts = count - self._calls * CALLERS

    async def run(self):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._send, self._cast, "cast", self._casts)
            for caller in range(CALLERS):
                line = f"call {caller}"
                nursery.start_soon(self._send, self._call, line, self._calls)

    async def _send(self, send, line, count):
        for number, blob in messages(self._seed, line):
            if number > count and not self._more():
                return
            await send(line, number, blob)
            self.sent[line] = number

    async def _cast(self, line, number, blob):
        await self._node.cast(self._receiver, "put", line, number, blob)
        if number % FENCE == 0:
            assert number == await self._node.call(
                self._receiver, "fence", line, timeout=TIMEOUT
            )

    async def _call(self, line, number, blob):
        assert [line, number] == await self._node.call(
            self._receiver, "ask", line, number, blob, timeout=TIMEOUT
        )


class Outages:
    """Records the outages of a node's link.

    Attributes:
        spans: The (start, end) of each outage, by the machine's monotonic clock.
        reasons: The reason of each outage.
    """

    def __init__(self):
        self.spans = []
        self.reasons = []

    async def watch(self, node, *, task_status):
        down = None
        async with node.events(LinkUp, LinkDown) as events:
            task_status.started()
            async for event in events:
                if isinstance(event, LinkDown):
                    self.reasons.append(event.reason)
                    down = down or monotonic()
                elif down is not None:
                    self.spans.append((down, monotonic()))
                    down = None


def waits(spans, healed):
    """Return how long it took to reconnect in each outage, shortest first.

    Args:
        spans: The spans of both nodes' `Outages`.
        healed: The times at which connections were possible again.
    """
    return sorted(
        up - max(down, *(moment for moment in (0.0, *healed) if moment <= up))
        for down, up in spans
    )
