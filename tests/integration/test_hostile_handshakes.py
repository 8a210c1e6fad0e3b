"""Attacks on handshakes: changed or replayed greetings, slow dialers and guessing."""

from __future__ import annotations

import os
from contextlib import asynccontextmanager, suppress

import pytest
import trio
import trio.lowlevel

from clusterkit.errors import NodeDown, WrongCookie
from clusterkit.wire.handshake import Dialer, Identity, Resume
from tests.waiting import until

from .nodes import got, linked, read_until_closed, running, send_raw, stranger, wired

RESUME = Resume(mine=1, fresh=2, other=0, received=0)
MANY = 200


class ManInTheMiddle:
    """A man in the middle: forwards connections to a node and can change the data.

    Attributes:
        port: The port to connect to.
        rewrite: Changes the dialer's data; by default it changes nothing.
        answers: The data that each connection carried back to the dialer.
    """

    def __init__(self, port):
        self.port = port
        self.rewrite = lambda data: data
        self.answers = []

    async def carry(self, target, ours):
        back = bytearray()
        self.answers.append(back)

        async def forward(source, sink, change):
            with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                while data := await source.receive_some():
                    await sink.send_all(change(data))
            nursery.cancel_scope.cancel()

        def record(data):
            back.extend(data)
            return data

        async with await trio.open_tcp_stream("127.0.0.1", target) as theirs, ours:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(forward, ours, theirs, lambda d: self.rewrite(d))
                nursery.start_soon(forward, theirs, ours, record)


@asynccontextmanager
async def between(node):
    """Run a `ManInTheMiddle` in front of a node."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    middle = ManInTheMiddle(listener.socket.getsockname()[1])

    async def serve(stream):
        await middle.carry(node.port, stream)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.serve_listeners, serve, [listener])
        yield middle
        nursery.cancel_scope.cancel()


# Changed greetings


@pytest.mark.parametrize("versions", [b"\x00\x01", b"\x01\x09"], ids=["down", "up"])
async def test_a_version_range_changed_on_the_way_is_refused(versions):
    async with running("a") as a, running("b") as b, between(b) as middle:
        changed = []

        def rewrite(data):
            at = data.find(b"\x92\x01\x01")
            if at < 0:
                return data
            changed.append(1)
            return data[: at + 1] + versions + data[at + 3 :]

        middle.rewrite = rewrite
        with pytest.raises(WrongCookie):
            await a.kernel.connect(f"b@127.0.0.1:{middle.port}")
        assert changed
        assert b.kernel.links() == ()
        assert set(b.statistics().rejected) == {"cookie"}


async def test_a_proof_changed_on_the_way_is_refused():
    async with running("a") as a, running("b") as b, between(b) as middle:
        middle.rewrite = lambda data: data.replace(b"max_message", b"max_massage")
        with pytest.raises(NodeDown):
            await a.kernel.connect(f"b@127.0.0.1:{middle.port}")
        assert b.kernel.links() == ()


# Replayed data


async def test_greetings_of_a_listener_are_refused_from_a_dialer():
    async with running("a") as a, running("b") as b, between(b) as middle:
        await a.kernel.connect(f"b@127.0.0.1:{middle.port}")
        assert await a.call("sink@b", "add", 1) == 1
        async with stranger(b) as stream:
            await send_raw(stream, bytes(middle.answers[0]))
            assert await read_until_closed(stream) == b""
        async with stranger(a) as stream:
            await send_raw(stream, bytes(middle.answers[0]))
            assert await read_until_closed(stream) == b""
        assert got(b) == [1]
        assert b.statistics().rejected == a.statistics().rejected == {"protocol": 1}


async def test_an_old_frame_repeated_on_its_connection_is_refused():
    async with wired() as (a, b, (_, to_b)):
        before = len(to_b.recorded[0])
        assert await a.call("sink@b", "add", 1) == 1
        frame = bytes(to_b.recorded[0][before:])
        assert b"sink" in frame
        for number in range(2, 6):
            await a.call("sink@b", "add", number)
        await to_b.inject(frame)
        await until(lambda: b.statistics().rejected.get("seal") == 1)
        assert await a.call("sink@b", "read") == [1, 2, 3, 4, 5]


# Many dialers


async def test_an_honest_node_gets_in_despite_many_slow_handshakes():
    """Each of them sends a byte often enough for a timeout per read."""
    hello = Dialer(Identity(name="drip", incarnation=1), b"x", bytes(32)).hello()
    async with running("b") as b, trio.open_nursery() as nursery:

        async def drip():
            async with stranger(b) as stream:
                for byte in hello:
                    await send_raw(stream, bytes([byte]))
                    await trio.sleep(0.2)

        for _ in range(MANY):
            nursery.start_soon(drip)
        await until(lambda: b.kernel.acceptor.total >= MANY)
        async with running("honest") as honest:
            await honest.kernel.connect(b.address)
            assert await honest.call("sink@b", "add", 1) == 1
        assert b.statistics().handshakes <= 64
        nursery.cancel_scope.cancel()


async def guess(node):
    """Try one wrong cookie; return the reason of the refusal."""
    me = Identity(name=f"n{os.urandom(4).hex()}", incarnation=1)
    dialer = Dialer(me, b"wrong", os.urandom(32))
    async with stranger(node) as stream:
        await send_raw(stream, dialer.hello())
        dialer.receive_data(await stream.receive_some())
        await send_raw(stream, dialer.prove("", "127.0.0.1", 1, 10_000, RESUME))
        (refused,) = dialer.receive_data(await read_until_closed(stream))
        return refused.reason


async def test_guessing_the_cookie_is_throttled_without_harm_to_others():
    """The attacker, the connected node and the new node all have the same address."""
    async with linked() as (a, b), trio.open_nursery() as nursery:

        async def go_on():
            while True:
                await guess(b)

        for _ in range(8):
            nursery.start_soon(go_on)
        await until(lambda: b.statistics().rejected.get("guessing", 0) > 50)
        for number in range(50):
            assert await a.call("sink@b", "add", number) == number
        a.kernel.peers["b"].detach("cut")  # it reconnects at once
        assert await a.call("sink@b", "add", 50) == 50
        async with running("newcomer") as newcomer:
            assert await newcomer.meet(b.address, timeout=30)
        assert a.statistics().undelivered == {}
        nursery.cancel_scope.cancel()
