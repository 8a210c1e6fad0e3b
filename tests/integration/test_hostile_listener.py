"""Attacks on a node's listener, and listeners that are no nodes."""

from __future__ import annotations

import os
import struct
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from random import Random

import pytest
import trio
import trio.lowlevel

from clusterkit.errors import NodeDown, TlsRefused, WrongNode
from clusterkit.wire.handshake import Dialer, Identity, Resume
from tests.waiting import until

from .nodes import crowded, linked, read_until_closed, running, send_raw, stranger

QUICK = {"handshake_timeout": 0.2}


def hello(name="stranger", cookie=b"wrong"):
    """Return a valid Hello, and the dialer's handshake."""
    me = Identity(name=name, incarnation=1)
    dialer = Dialer(me, cookie, os.urandom(32))
    return dialer.hello(), dialer


async def is_well(node):
    """Check that an honest node can connect and call an actor."""
    async with running("honest") as honest:
        with trio.fail_after(10):
            await honest.kernel.connect(node.address)
            assert await honest.call(f"sink@{node.name}", "add", 1) == 1
    await until(lambda: node.statistics().handshakes == 0)


GARBAGE = {
    "zeros": bytes(64),
    "text": b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
    "tls": b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(50),
    "null": struct.pack(">I", 1) + b"\xc0",
    "number": struct.pack(">I", 1) + b"\x05",
    "empty": struct.pack(">I", 0),
    "list": struct.pack(">I", 3) + b"\x92\xc0\xc0",
    "map": struct.pack(">I", 1) + b"\x80",
    "extension": struct.pack(">I", 3) + b"\xd4\x01\x00",
    "many bytes": b"\xff" * 100_000,
    "deep": struct.pack(">I", 1000) + b"\x91" * 1000,
}


@pytest.mark.parametrize("name", GARBAGE)
async def test_garbage_is_refused_and_counted(name):
    async with running("b") as b:
        async with stranger(b) as stream:
            await send_raw(stream, GARBAGE[name])
            answer = await read_until_closed(stream)
            assert (answer == b"") is (name != "tls")
        assert sum(b.statistics().rejected.values()) == 1
        expected = {"tls"} if name == "tls" else {"protocol", "size"}
        assert set(b.statistics().rejected) <= expected
        await is_well(b)


async def test_random_garbage_is_refused():
    rng = Random(1)
    async with running("b") as b:
        good, _ = hello()
        for _ in range(200):
            data = bytearray(rng.choice([good, rng.randbytes(rng.randrange(4, 200))]))
            for _ in range(rng.randrange(1, 4)):
                data[rng.randrange(len(data))] = rng.randrange(256)
            async with stranger(b) as stream:
                await send_raw(stream, data)
                await stream.send_eof()
                await read_until_closed(stream)
        await is_well(b)


@pytest.mark.parametrize("length", [1025, 1 << 20, 1 << 30, 0xFFFFFFFF])
async def test_a_frame_over_the_limit_is_refused_by_its_length(length):
    async with running("b") as b:
        async with stranger(b) as stream:
            await send_raw(stream, struct.pack(">I", length))
            await read_until_closed(stream)
        assert b.statistics().rejected == {"size": 1}
        await is_well(b)


@pytest.mark.parametrize("part", [0, 1, 4, 20, -1])
async def test_an_incomplete_greeting_leaves_nothing_behind(part):
    async with running("b") as b:
        data, _ = hello()
        async with stranger(b) as stream:
            await send_raw(stream, data[:part])
        await is_well(b)
        assert b.kernel.links() == () or b.kernel.links()[0].peer == "honest"


async def test_a_silent_connection_is_closed():
    async with running("b", config=QUICK) as b:
        async with stranger(b) as stream:
            assert await read_until_closed(stream) == b""
        assert b.statistics().rejected == {"timeout": 1}
        await is_well(b)


async def test_a_connection_that_is_silent_after_its_hello_is_closed():
    async with running("b", config=QUICK) as b:
        data, _ = hello()
        async with stranger(b) as stream:
            await send_raw(stream, data)
            assert await read_until_closed(stream)
        assert b.statistics().rejected == {"timeout": 1}
        assert b.kernel.links() == ()
        await is_well(b)


async def test_a_slow_greeting_has_one_deadline():
    async with running("b", config=QUICK) as b:
        data, _ = hello()
        sent = 0
        async with stranger(b) as stream, trio.open_nursery() as nursery:

            async def drip():
                nonlocal sent
                while True:
                    await send_raw(stream, data[sent : sent + 1])
                    sent += 1
                    await trio.sleep(0.01)

            nursery.start_soon(drip)
            await read_until_closed(stream)
            nursery.cancel_scope.cancel()
        assert sent < len(data)
        assert b.statistics().rejected == {"timeout": 1}


async def test_two_greetings_at_once_are_refused():
    async with running("b") as b:
        data, _ = hello()
        async with stranger(b) as stream:
            await send_raw(stream, data * 2)
            await read_until_closed(stream)
        assert b.statistics().rejected == {"protocol": 1}


async def test_a_wrong_proof_is_refused_without_details():
    async with running("b") as b:
        data, dialer = hello()
        async with stranger(b) as stream:
            await send_raw(stream, data)
            dialer.receive_data(await stream.receive_some())
            proof = dialer.prove(
                "ring",
                "127.0.0.1",
                1,
                10_000,
                Resume(mine=1, fresh=2, other=0, received=0),
            )
            await send_raw(stream, proof)
            (refused,) = dialer.receive_data(await read_until_closed(stream))
        assert (refused.reason, refused.detail, refused.authentic) == (
            "cookie",
            "",
            False,
        )
        assert b.statistics().rejected == {"cookie": 1}
        assert b.kernel.links() == ()


async def test_an_honest_node_gets_in_despite_a_thousand_silent_connections():
    async with running("b") as b:
        async with crowded(b):
            async with running("honest") as honest:
                await honest.kernel.connect(b.address)
                assert await honest.call("sink@b", "add", 1) == 1
            await until(lambda: b.kernel.acceptor.total >= 1000)
            assert b.statistics().handshakes <= 64
            assert b.statistics().rejected["timeout"] >= 1000 - 64
        await until(lambda: b.statistics().handshakes == 0)


async def test_an_honest_node_gets_in_despite_many_unfinished_handshakes():
    async with running("b") as b, trio.open_nursery() as nursery:
        data, _ = hello()

        async def knock():
            async with stranger(b) as stream:
                await send_raw(stream, data)
                await trio.sleep_forever()

        for _ in range(100):
            nursery.start_soon(knock)
        await until(lambda: b.kernel.acceptor.total >= 100)
        await trio.testing.wait_all_tasks_blocked(0.01)
        assert b.statistics().handshakes <= 64
        async with running("honest") as honest:
            await honest.kernel.connect(b.address)
            assert await honest.call("sink@b", "add", 1) == 1
        nursery.cancel_scope.cancel()


async def test_refused_connections_leave_no_socket_open():
    def open_files():
        return len(list(Path("/proc/self/fd").iterdir()))

    if not Path("/proc/self/fd").exists():
        pytest.skip("this system does not list open files")
    async with running("b", config=QUICK) as b:
        before = open_files()
        for data in (*GARBAGE.values(), b"", hello()[0]):
            async with stranger(b) as stream:
                await send_raw(stream, data)
                await read_until_closed(stream)
        await until(lambda: b.statistics().handshakes == 0)
        assert open_files() == before


@asynccontextmanager
async def impostor(behave):
    """Run a listener that is no node; yield its port."""

    async def serve(stream):
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            await behave(stream)

    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.serve_listeners, serve, [listener])
        yield listener.socket.getsockname()[1]
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("name", [*GARBAGE, "silence", "hang up"])
async def test_dialling_a_listener_that_is_no_node_does_no_harm(name):
    async def behave(stream):
        if name == "silence":
            await trio.sleep_forever()
        elif name != "hang up":
            await send_raw(stream, GARBAGE[name])
            await trio.sleep_forever()

    config = {"down_after": 0.3, "dial_timeout": 0.1}
    async with running("b", config=config) as b, impostor(behave) as port:
        with pytest.raises(TlsRefused if name == "tls" else NodeDown):
            await b.kernel.connect(f"x@127.0.0.1:{port}")
        await b.kernel.disconnect("x", force=True)
        await is_well(b)


async def test_a_node_does_not_accept_its_own_reflected_greetings():
    async with running("b") as b:
        proofs = []

        async def reflect(stream):
            """Connect the node to itself, so that it receives its own greetings."""
            async with stranger(b) as back, trio.open_nursery() as nursery:

                async def forward(source, sink, log):
                    while data := await source.receive_some():
                        log.append(data)
                        await sink.send_all(data)

                nursery.start_soon(forward, stream, back, proofs)
                nursery.start_soon(forward, back, stream, [])

        async with impostor(reflect) as port:
            with pytest.raises(WrongNode):
                await b.kernel.connect(f"x@127.0.0.1:{port}")
            assert len(proofs) == 1  # a Hello, and no Proof after it
            assert not b.kernel.is_connected("x")
            await b.kernel.disconnect("x", force=True)
        await is_well(b)


async def test_a_node_answers_its_peers_while_it_is_attacked():
    async with linked() as (a, b), trio.open_nursery() as nursery:
        rng = Random(3)

        async def pester():
            while True:
                async with stranger(b) as stream:
                    await send_raw(stream, rng.choice([*GARBAGE.values()]))
                    await read_until_closed(stream)

        for _ in range(8):
            nursery.start_soon(pester)
        for i in range(300):
            assert await a.call("sink@b", "add", i) == i
        nursery.cancel_scope.cancel()
        assert a.kernel.links()[0].reconnects == 0
