"""Helpers to run real nodes on real sockets, with wires between them that can fail."""

from __future__ import annotations

import os
import resource
import socket
import struct
from contextlib import asynccontextmanager, suppress

import trio

from clusterkit import Config, GenServer, call, cast, create_cluster

PATIENT = {"store_timeout": 60, "call_timeout": 60}
"""Settings with time limits that a busy machine does not reach."""

COOKIE = os.environ.setdefault("TEST_COOKIE", f"test-{os.getpid()}")
"""The cookie of this process and its children. Tests run at the same time, and a port
may pass from one to another. With one cookie for all, their nodes would meet there."""

SECRET = COOKIE.encode()


class Sink(GenServer):
    """Collects the values it gets, in their order."""

    def __init__(self):
        self.got = []

    @cast
    async def put(self, value):
        self.got.append(value)

    @call
    async def add(self, value):
        self.got.append(value)
        return value

    @call
    async def read(self):
        return self.got

    @call(concurrent=True)
    async def wait(self, seconds):
        await trio.sleep(seconds)
        return seconds


@asynccontextmanager
async def running(name, *, port=0, config=None, **options):
    """Run a node on 127.0.0.1; by default with the cookie `COOKIE` and a `Sink`."""
    options = {"cookie": COOKIE, "actors": {"sink": Sink}} | options
    settings = Config(**(config or {}))
    async with create_cluster(
        name, "127.0.0.1", port, config=settings, **options
    ) as node:
        yield node


@asynccontextmanager
async def linked(*, config=None, **options):
    """Run the nodes `a` and `b`; `a` has connected to `b`."""
    async with (
        running("b", config=config, **options) as b,
        running("a", config=config, **options) as a,
    ):
        await a.kernel.connect(b.address)
        yield a, b


@asynccontextmanager
async def crowded(node, silent=1000):
    """Open `silent` connections to a node that never send anything."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    enough = min(2 * silent + 1024, hard)  # both ends are in this process
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, enough), hard))
    strangers = []
    try:
        for i in range(silent):
            strangers.append(socket.create_connection(("127.0.0.1", node.port)))
            if i % 50 == 0:
                await trio.lowlevel.checkpoint()
        yield
    finally:
        for sock in strangers:
            sock.close()


def got(node):
    """Return the values that a node's `Sink` has collected."""
    return node._runtime.local("sink").server.got


def end_seen_by(node):
    """Return the state of the latest shutdown that a node has seen; None without one."""
    departures = node._runtime.departures
    return next(map(departures.state_of, departures.recent()), None)


class Wire:
    """Forwards TCP connections to another port, and can damage them.

    Attributes:
        port: The port to connect to.
        target: The port to which connections are forwarded.
        bytes: How many bytes were forwarded.
        cuts: How often all connections were reset.
        fuse: Number of bytes after which both ends are reset; None for never.
        frozen: Whether bytes are dropped instead of forwarded.
        twice: Whether to send the next bytes to the target twice.
        reflects: Whether to send the next bytes from the target back to it, too.
        recorded: The bytes that each connection carried to the target, oldest first.
    """

    def __init__(self, listener):
        self.port = listener.socket.getsockname()[1]
        self.target = None
        self.bytes = 0
        self.cuts = 0
        self.fuse = None
        self.frozen = False
        self.twice = False
        self.reflects = False
        self.recorded = []
        self._listener = listener
        self._streams = set()
        self._targets = []

    def cut(self):
        """Reset all connections at both ends."""
        self.cuts += 1
        self.fuse = None
        for stream in list(self._streams):
            reset(stream)
        self._streams.clear()

    async def inject(self, data):
        """Send additional bytes to the target, on its newest connection."""
        await self._targets[-1].send_all(data)

    async def serve(self, nursery):
        while True:
            stream = await self._listener.accept()
            nursery.start_soon(self._carry, stream)

    async def _carry(self, ours):
        try:
            theirs = await trio.open_tcp_stream("127.0.0.1", self.target)
        except OSError:
            reset(ours)
            return
        record = bytearray()
        self.recorded.append(record)
        self._targets.append(theirs)
        pair = {ours, theirs}
        self._streams |= pair
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._forward, ours, theirs, record)
            nursery.start_soon(self._forward, theirs, ours, None)
        self._streams -= pair
        for stream in pair:
            reset(stream)

    async def _forward(self, source, sink, record):
        with suppress(OSError, trio.BrokenResourceError, trio.ClosedResourceError):
            while data := await source.receive_some(65536):
                if self.frozen:
                    continue
                burns = self.fuse is not None and len(data) >= self.fuse
                if burns:
                    data = data[: self.fuse]
                elif self.fuse is not None:
                    self.fuse -= len(data)
                self.bytes += len(data)
                if record is not None:
                    record += data
                    if self.twice:
                        self.twice, data = False, data * 2
                elif self.reflects:
                    self.reflects = False
                    await source.send_all(data)
                await sink.send_all(data)
                if burns:
                    self.cut()
        for stream in (source, sink):
            with suppress(OSError, trio.BrokenResourceError, trio.ClosedResourceError):
                reset(stream)


def reset(stream):
    """Close a TCP stream so that the other end gets a reset at once."""
    sock = stream.socket
    if sock.fileno() >= 0:
        with suppress(OSError):
            linger = struct.pack("ii", 1, 0)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        trio.lowlevel.notify_closing(sock)
        sock.close()


@asynccontextmanager
async def open_wire(target=None):
    """Run a `Wire` during the block."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with listener, trio.open_nursery() as nursery:
        wire = Wire(listener)
        wire.target = target
        nursery.start_soon(wire.serve, nursery)
        yield wire
        nursery.cancel_scope.cancel()
        wire.cut()


@asynccontextmanager
async def wired(*, config=None, connected=True, **options):
    """Run two nodes that connect over wires only; yield the nodes and the wires."""
    async with open_wire() as to_a, open_wire() as to_b:
        there = {"advertise": f"127.0.0.1:{to_b.port}"}
        here = {"advertise": f"127.0.0.1:{to_a.port}"}
        async with (
            running("b", config=config, **there, **options) as b,
            running("a", config=config, **here, **options) as a,
        ):
            to_a.target, to_b.target = a.port, b.port
            a.kernel.set_address(b.info)
            b.kernel.set_address(a.info)
            if connected:
                await a.kernel.connect(b.address)
            yield a, b, (to_a, to_b)
            for wire in (to_a, to_b):
                wire.fuse, wire.frozen = None, False


@asynccontextmanager
async def stranger(node):
    """Open a TCP connection to a node, without a handshake."""
    stream = await trio.open_tcp_stream("127.0.0.1", node.port)
    try:
        yield stream
    finally:
        await trio.aclose_forcefully(stream)


async def send_raw(stream, data):
    """Send data; ignore that the node may close the connection meanwhile."""
    with suppress(trio.BrokenResourceError):
        await stream.send_all(data)


async def read_until_closed(stream):
    """Read until the node closes the connection; return what it has sent."""
    received = b""
    with trio.fail_after(10):
        with suppress(trio.BrokenResourceError):
            while data := await stream.receive_some():
                received += data
    return received
