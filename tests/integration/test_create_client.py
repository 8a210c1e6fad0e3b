"""`create_client` over real TCP, with nodes in processes that are killed."""

from __future__ import annotations

import signal

import pytest
import trio

from clusterkit import Config, create_client
from clusterkit.errors import NodeDown, TlsRefused, WrongCookie
from clusterkit.events import MemberDown
from tests.certificates import files
from tests.waiting import until

from .nodes import COOKIE, running
from .processes import process

FAST = Config(ping_after=0.1, dead_after=0.3, down_after=5.0)


async def test_a_client_outlives_the_nodes_that_it_was_connected_to():
    async with process("b") as b, process("c") as c, running("a") as a:
        for other in (b, c):
            await a.meet(other.address)
        nodes = {"b": b, "c": c}
        given = [b.address, c.address]
        async with (
            create_client("web", nodes=given, cookie=COOKIE, config=FAST) as client,
            client.events(MemberDown) as events,
        ):
            await until(lambda: client.ring == a.ring)
            former = client.connected_to
            assert await client.call("worker", "pid") == nodes[former].process.pid
            assert await client.call("sink@a", "add", 5) == 5

            async def hang():
                with pytest.raises(NodeDown) as caught:
                    await client.call("worker", "hang", timeout=60)
                assert caught.value.outcome == "unknown"

            async with trio.open_nursery() as nursery:
                nursery.start_soon(hang)
                calls = client._runtime.calls.pending
                await until(lambda: "hang" in {call.event for call in calls.values()})
                await until(lambda: not any(n.unacked for n in client.kernel.links()))
                await nodes.pop(former).end(signal.SIGKILL)
            (other,) = nodes.values()
            assert await client.call("worker", "pid") == other.process.pid
            with trio.fail_after(30):
                assert (await anext(events)).peer == former
            assert {client.owner(str(n)).id for n in range(99)} == {"a", *nodes}
        assert not set(a.kernel.peers) - {"b", "c"}


async def test_a_client_with_another_cookie_is_refused():
    async with running("a") as a:
        with pytest.raises(WrongCookie):
            async with create_client("web", nodes=[a.address], cookie="other"):
                pass


async def test_a_client_of_encrypted_nodes():
    async with running("a", tls=files("a")) as a:
        given = {"nodes": [a.address], "cookie": COOKIE}
        async with create_client("web", **given, tls=files("web")) as client:
            assert await client.call("sink", "add", 5) == 5
        with pytest.raises(TlsRefused):
            async with create_client("web", **given):
                pass
