"""Timeouts of a client: how long it waits for the node, and what the errors say."""

from __future__ import annotations

from contextlib import asynccontextmanager
from random import Random

import pytest
import trio

from clusterkit import GenServer, Rejected, call
from clusterkit.cli.client import ANSWER_MARGIN, Destination, open_client
from clusterkit.cli.parsing.command_table import COMMANDS
from clusterkit.errors import CallTimeout, NodeDown
from clusterkit.names import Address
from clusterkit.testing import MemoryNetwork
from tests.unit.nodes import on_network, virtual


class Late(Rejected):
    code = "timeout"


class Slow(GenServer):
    @call
    async def sleep(self, seconds):
        await trio.sleep(seconds)
        return "slept"

    @call
    async def refuse(self):
        raise Late("no time for you")


@asynccontextmanager
async def spoken_to():
    """A client connected to a node with a slow actor."""
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a", actors={"slow": Slow}) as node:
        to = Destination(
            address=Address("a", 7022),
            cookies=(b"test",),
            transport=network.host("tool"),
        )
        async with open_client(to) as client:
            client.serving = node
            yield client


async def sleep(client, seconds, timeout=5.0):
    values = {"target": "slow", "event": "sleep", "args": [seconds]}
    return await client.ask(COMMANDS["call"], values, timeout)


@virtual
async def test_the_node_may_use_the_whole_timeout():
    async with spoken_to() as client:
        assert await sleep(client, 4.9) == "slept"


@virtual
async def test_a_timeout_reported_by_the_node_warns_of_a_late_effect():
    async with spoken_to() as client:
        began = trio.current_time()
        with pytest.raises(Rejected) as caught:
            await sleep(client, 60.0)
        text, status = caught.value.args
        assert (caught.value.code, status) == ("timeout", 5)
        assert text == "slow@a sleep: no answer within 5 s; it may still take effect"
        assert trio.current_time() - began == pytest.approx(5.0, abs=0.1)


@virtual
async def test_a_silent_node_gets_some_extra_time():
    async with spoken_to() as client:
        client.serving._runtime.local("command").pause()
        began = trio.current_time()
        with pytest.raises(CallTimeout) as caught:
            await sleep(client, 0.0)
        waited = trio.current_time() - began
        assert waited == pytest.approx(5.0 + ANSWER_MARGIN, abs=0.1)
        expected = (
            f"no answer within {5.0 + ANSWER_MARGIN:g} s; it may still take effect"
        )
        assert str(caught.value) == expected


@virtual
async def test_an_action_warns_of_a_late_effect_only_if_it_changes_something():
    async def warns(name, **values):
        with pytest.raises(CallTimeout) as caught:
            await client.ask(COMMANDS[name], values, 5.0)
        return str(caught.value).endswith("it may still take effect")

    async with spoken_to() as client:
        client.serving._runtime.local("command").pause()
        for name in ("posts", "tasks", "reminders", "jobs", "locks", "entity"):
            assert not await warns(name)
            assert not await warns(name, action="list")
        assert not await warns("entity", action="export")
        assert await warns("entity", action="import")
        assert await warns("posts", action="drop")


@virtual
async def test_a_query_that_times_out_warns_of_no_effect():
    async with spoken_to() as client:
        client.serving._runtime.local("command").pause()
        with pytest.raises(CallTimeout, match=r"^no answer within 5 s$"):
            await client.ask(COMMANDS["nodes"], {}, 5.0)


@virtual
async def test_a_rejection_with_the_code_timeout_is_not_a_timeout():
    async with spoken_to() as client:
        values = {"target": "slow", "event": "refuse", "args": []}
        with pytest.raises(Rejected) as caught:
            await client.ask(COMMANDS["call"], values, 5.0)
        assert caught.value.args == ("slow@a refuse: no time for you", 1)


@virtual
@pytest.mark.parametrize("banner", [b"HTTP/1.1 400 Bad Request\r\n", b"SSH-2.0-x\r\n"])
async def test_another_server_at_the_address_is_reported_as_such(banner):
    network = MemoryNetwork(Random(0))
    listener = await network.host("web").listen(Address("web", 80))

    async def speak():
        stream, _ = await listener.accept()
        stream.send_nowait(banner)
        await trio.sleep_forever()

    to = Destination(
        address=Address("web", 80),
        cookies=(b"test",),
        transport=network.host("tool"),
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(speak)
        with pytest.raises(NodeDown) as caught:
            async with open_client(to):
                pass
        nursery.cancel_scope.cancel()
    assert str(caught.value) == "web:80 answers, but is not a clusterkit node"
    assert (caught.value.exit_status, caught.value.outcome) == (3, "not sent")


async def test_an_unknown_host_is_reported_without_error_numbers():
    to = Destination(address=Address("a..b", 7022), cookies=(b"test",))
    with pytest.raises(NodeDown) as caught:
        async with open_client(to):
            pass
    text = str(caught.value)
    assert text.startswith("cannot resolve a..b: ")
    assert text.endswith("(is the host's name right?)")
    assert "Errno" not in text
