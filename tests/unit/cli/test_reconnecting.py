"""A tool gets past a throttle, stays with its node, and says truly why it cannot."""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from random import Random

import pytest
import trio

from clusterkit.cli.client import Destination, open_client
from clusterkit.cli.parsing.command_table import COMMANDS
from clusterkit.cli.prompt.persistent_connection import PersistentConnection
from clusterkit.errors import NodeDown, TlsRefused, WrongCookie, WrongNode
from clusterkit.names import Address
from clusterkit.net import handshake_throttle
from clusterkit.net.tls.certificate_reload import reloading_credentials
from clusterkit.net.tls.transport import TlsTransport
from clusterkit.testing import MemoryNetwork
from tests.certificates import files
from tests.unit.nodes import on_network, virtual


@pytest.fixture
def network():
    return MemoryNetwork(Random(0))


def tool(network, tls=None):
    transport = network.host("tool")
    if tls:
        transport = TlsTransport(transport, reloading_credentials(tls))
    return Destination(
        address=Address("a", 7022), cookies=(b"test",), transport=transport
    )


@asynccontextmanager
async def after_its_node(network, commands=(), **options):
    """Yield a connection whose node, a of the ring staging, has ended."""
    kept = PersistentConnection(tool(network), **options)
    async with trio.open_nursery() as nursery:
        async with on_network(network, "a", ring="staging"):
            await nursery.start(kept.run)
            for name, values in commands:
                await kept.client.ask(COMMANDS[name], values, 5)
        yield kept
        nursery.cancel_scope.cancel()


async def ping_next_node(network, kept, **options):
    async with on_network(network, "a", **{"ring": "staging", **options}):
        await trio.sleep(5)
        return await kept.client.ask(COMMANDS["ping"], {}, 5)


@pytest.mark.parametrize(
    ("other", "error", "text"),
    [
        ({"name_": "z"}, WrongNode, "z answers at a:7022, not a"),
        ({"ring": "live"}, WrongNode, 'a of ring "live" answers'),
        ({"cookie": "other"}, WrongCookie, "refused the cookie"),
    ],
)
@virtual
async def test_a_script_goes_on_only_at_its_own_node(network, other, error, text):
    async with after_its_node(network) as kept:
        with pytest.raises(error, match=text):
            await ping_next_node(network, kept, **other)
        assert await ping_next_node(network, kept) == "pong"


@virtual
async def test_a_script_follows_its_node_into_the_ring_that_it_has_joined(network):
    async with after_its_node(
        network, [("leave", {}), ("join", {"ring": "live"})]
    ) as kept:
        assert await ping_next_node(network, kept, ring="live") == "pong"


@virtual
async def test_a_prompt_goes_on_at_another_node_and_says_so(network):
    told = []
    async with after_its_node(network, tell=told.append, any_node=True) as kept:
        assert await ping_next_node(network, kept, name_="z") == "pong"
    assert any(line.startswith("connected to z") for line in told)


async def ping(to):
    async with open_client(to) as client:
        return await client.ask(COMMANDS["ping"], {}, 5)


async def trip_throttle(outdated, monkeypatch):
    monkeypatch.setattr(handshake_throttle, "GUESS_RATE", 0)
    for _ in range(handshake_throttle.GUESSES):
        with suppress(WrongCookie, TlsRefused):
            await ping(outdated)


@virtual
async def test_old_cookies_of_others_do_not_keep_a_tool_out(network, monkeypatch):
    to = tool(network)
    async with on_network(network, "a"):
        await trip_throttle(replace(to, cookies=(b"old",)), monkeypatch)
        for _ in range(10):
            assert await ping(replace(to, cookies=(b"old", b"test"))) == "pong"
            with pytest.raises(WrongCookie):
                await ping(replace(to, cookies=(b"old",)))
        monkeypatch.setattr(handshake_throttle, "LUCKY", 0)
        with pytest.raises(NodeDown, match=r"too many wrong cookies.*\(try again\)"):
            await ping(replace(to, timeout=0.5))


@virtual
async def test_old_certificates_of_others_do_not_keep_a_tool_out(network, monkeypatch):
    to = tool(network, files("tool"))
    async with on_network(network, "a", tls=files("a")):
        await trip_throttle(tool(network, files("tool", "theirs")), monkeypatch)
        assert [await ping(to) for _ in range(10)] == ["pong"] * 10
