"""Random faults of TCP connections: a plan made from a seed, and a wire that applies
it.

Each fault waits until a number of bytes has gone to one of the two nodes. Then it
strikes at any byte, or inside the header or the tag of a frame. The faults come one
after the other. Both wires between the nodes share a plan, since only one of them
carries the connection at a time.
"""

from __future__ import annotations

from collections import deque
from contextlib import AsyncExitStack, asynccontextmanager
from random import Random
from time import monotonic
from typing import NamedTuple

import trio

from clusterkit.wire.frame import HEADER, LENGTH
from clusterkit.wire.seal import TAG_BYTES

from .nodes import Wire, reset

KINDS = {
    "reset": 6,
    "close": 3,
    "vanish": 2,
    "deafen": 2,
    "stall": 2,
    "repeat": 2,
    "skip": 2,
    "refuse": 3,
    "slow": 2,
    "nip": 2,
}
"""The kinds of faults, with their weights.

- reset: both ends get a RST, and no later byte arrives.
- close: the stream ends with a FIN at this byte.
- vanish: half-open; all bytes are lost from now on, without an error at either end.
- deafen: as vanish, but in one direction.
- stall: a pause, after which the connection continues.
- repeat, skip: some bytes arrive twice, or not at all.
- refuse, slow: a reset, after which new connections are refused or delayed for a while.
- nip: a reset, and another one during the handshake of the next connection.
"""

PLACES = ("any", "any", "header", "tag")
PAUSE = 0.4
"""Most seconds for which a connection stalls, or new ones are refused or delayed."""

REAL = 128
"""Least bytes of a frame that is certain to carry a message. Bytes are only repeated or
skipped after such a frame, because a link is given up if the same record is damaged
twice."""


class Fault(NamedTuple):
    """One fault of a plan."""

    kind: str
    to: str
    """The node whose incoming bytes are counted and damaged."""
    after: int
    """Number of bytes since the fault before."""
    place: str
    """The place in the frame: `any`, `header` or `tag`."""
    some: int
    """The byte within the header or tag; also the number of repeated or skipped
    bytes."""
    seconds: float


def plan(seed, count, reach):
    """Return `count` faults, each at most `reach` bytes after the one before."""
    rng = Random(f"chaos/{seed}")
    kinds = rng.sample(list(KINDS), min(count, len(KINDS)))
    kinds += rng.choices(list(KINDS), list(KINDS.values()), k=count - len(kinds))
    return [
        Fault(
            kind,
            rng.choice("ab"),
            rng.randrange(1, reach),
            rng.choice(PLACES),
            rng.randrange(1, TAG_BYTES),
            rng.random() * PAUSE,
        )
        for kind in kinds
    ]


class Frames:
    """Finds the frames in one direction of a connection.

    Attributes:
        at: How many bytes have passed.
        real: Whether a frame with messages has passed.
    """

    def __init__(self):
        self.at = 0
        self.real = False
        self._start, self._end = 0, None
        self._head = b""

    def feed(self, data):
        """Yield start and end of each frame whose length is complete with `data`."""
        before, self.at = self.at, self.at + len(data)
        while True:
            if self._end is None:
                have = len(self._head)
                self._head += data[self._start + have - before :][: LENGTH.size - have]
                if len(self._head) < LENGTH.size:
                    return
                self._end = self._start + LENGTH.size + LENGTH.unpack(self._head)[0]
                yield self._start, self._end
            if self.at < self._end:
                return
            self.real = self.real or self._end - self._start >= REAL
            self._start, self._end, self._head = self._end, None, b""


class Chaos:
    """Applies a plan to two wires.

    Attributes:
        left: The faults to come, the next one first.
        done: The faults that have struck.
        healed: The times at which connections were possible again, by the machine's
            monotonic clock.
        wires: The two wires.
    """

    def __init__(self, faults):
        self.left = deque(faults)
        self.done = []
        self.healed = []
        self.refused_until = self.slow_until = 0.0
        self.wires = []
        self._gone = 0

    def strikes(self, to, frames, data):
        """Count bytes on their way to a node; return a fault that strikes in them.

        Returns:
            The index in `data` and the fault, or None.
        """
        before, known = frames.at, list(frames.feed(data))
        fault = self.left[0] if self.left else None
        if fault is None or fault.to != to:
            return None
        earliest = before + max(0, fault.after - self._gone)
        self._gone += len(data)
        if fault.kind in ("repeat", "skip") and not frames.real:
            return None
        index = _place(fault, earliest, known) - before
        if not 0 < index < len(data):
            return None  # the fault waits for the next bytes
        self._gone = 0
        self.done.append(self.left.popleft())
        return index, fault

    def heal(self, after=0.0):
        """Note that connections are possible again in `after` seconds."""
        self.healed.append(monotonic() + after)


def _place(fault, earliest, known):
    """Return the byte of the stream at which a fault strikes; -1 if not known yet."""
    if fault.place == "any":
        return earliest
    for start, end in known:
        tag = end - TAG_BYTES
        if fault.place == "header" and start >= earliest:
            return start + fault.some % HEADER.size
        if fault.place == "tag" and tag >= earliest:
            return tag + fault.some
    return -1


class ChaosWire(Wire):
    """A wire to one node, with the faults of a plan."""

    def __init__(self, listener, chaos, name):
        super().__init__(listener)
        self.chaos, self.name = chaos, name
        self.dropped = set()
        chaos.wires.append(self)

    def cut(self):
        super().cut()
        for wire in self.chaos.wires:
            wire.fuse = None  # a "nip" affects one handshake only
        self.chaos.heal()

    async def _carry(self, ours):
        if trio.current_time() < self.chaos.refused_until:
            reset(ours)
            return
        await trio.sleep_until(self.chaos.slow_until)
        await super()._carry(ours)

    async def _forward(self, source, sink, record):
        to = self.name if record is not None else "ab".replace(self.name, "")
        await super()._forward(Stricken(self, source, sink, to), sink, record)
        self.dropped.discard(source)


class Stricken:
    """Wraps the source of one direction, and applies the faults while it is read."""

    def __init__(self, wire, source, sink, to):
        self.socket = source.socket
        self._wire, self._source, self._sink, self._to = wire, source, sink, to
        self._frames = Frames()
        self._over = False

    async def send_all(self, data):
        await self._source.send_all(data)

    async def receive_some(self, most):
        while not self._over and (data := await self._source.receive_some(most)):
            if self._source in self._wire.dropped:
                continue
            struck = self._wire.chaos.strikes(self._to, self._frames, data)
            if struck is None:
                return data
            index, fault = struck
            data = await getattr(self, fault.kind)(data, index, fault)
            if data:
                return data
        return b""

    async def reset(self, data, index, fault):
        self._over = True
        self._wire.chaos.heal()
        return data[:index]

    async def close(self, data, index, fault):
        await self._sink.send_all(data[:index])
        await self._sink.send_eof()
        return await self.deafen(data, 0, fault)

    async def vanish(self, data, index, fault):
        self._wire.dropped.add(self._sink)
        return await self.deafen(data, index, fault)

    async def deafen(self, data, index, fault):
        self._wire.dropped.add(self._source)
        self._wire.chaos.heal()
        return data[:index]

    async def stall(self, data, index, fault):
        await trio.sleep(fault.seconds)
        return data

    async def repeat(self, data, index, fault):
        self._wire.chaos.heal()
        return data[:index] + data[max(0, index - fault.some) :]

    async def skip(self, data, index, fault):
        self._wire.chaos.heal()
        return data[:index] + data[index + fault.some :]

    async def refuse(self, data, index, fault):
        chaos = self._wire.chaos
        chaos.refused_until = trio.current_time() + fault.seconds
        chaos.heal(fault.seconds)
        return await self.reset(data, index, fault)

    async def slow(self, data, index, fault):
        chaos = self._wire.chaos
        chaos.slow_until = trio.current_time() + fault.seconds
        chaos.heal(fault.seconds)
        return await self.reset(data, index, fault)

    async def nip(self, data, index, fault):
        for wire in self._wire.chaos.wires:
            wire.fuse = len(data) + fault.some * 15  # of the handshake's 500
        return await self.reset(data, index, fault)


@asynccontextmanager
async def chaotic(faults):
    """Open two wires, to `a` and to `b`, with the faults; yield the `Chaos`."""
    chaos = Chaos(faults)
    async with AsyncExitStack() as stack, trio.open_nursery() as nursery:
        for name in "ab":
            (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
            await stack.enter_async_context(listener)
            wire = ChaosWire(listener, chaos, name)
            nursery.start_soon(wire.serve, nursery)
        yield chaos
        nursery.cancel_scope.cancel()
        for wire in chaos.wires:
            wire.cut()
