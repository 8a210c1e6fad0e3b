"""The client's connection: timeouts, a lost connection, and reconnecting."""

from __future__ import annotations

from math import inf

import pytest
import trio

from clusterkit.cli.client import open_client
from clusterkit.cli.prompt.persistent_connection import PersistentConnection
from clusterkit.errors import CallTimeout, NodeDown, WrongCookie, WrongNode
from tests.waiting import until


async def test_a_pending_request_fails_when_the_connection_is_lost(foo, destination):
    async with open_client(destination(foo)) as client:
        await client.call("watch", {"timeout": 0.0}, 5.0)
        async with trio.open_nursery() as nursery:
            failed = []

            async def ask():
                with pytest.raises(NodeDown) as caught:
                    await client.call("watch", {"timeout": 60.0}, 60.0)
                failed.append(caught.value.outcome)

            nursery.start_soon(ask)
            await client.call("ping", {}, 5.0)
            client.node.connection.detach("cut")
        assert failed == ["unknown"]
        with pytest.raises(NodeDown) as caught:
            await client.call("ping", {}, 5.0)
        assert caught.value.outcome == "not sent"


async def test_a_pending_request_reports_that_the_node_is_stopping(foo, destination):
    async with open_client(destination(foo)) as client:
        await client.call("watch", {"timeout": 0.0}, 5.0)
        async with trio.open_nursery() as nursery:

            async def ask():
                wait = {"timeout": 60.0}
                (event,) = await client.call("watch", wait, 60.0)
                assert (event["key"], event["value"]) == ("_status", "ending")
                with pytest.raises(NodeDown, match="foo is stopping"):
                    await client.call("watch", wait, 60.0)

            nursery.start_soon(ask)
            await client.call("ping", {}, 5.0)
            with trio.fail_after(20):  # the node does not wait for a tool's request
                await foo.shutdown(timeout=inf)
        with trio.fail_after(20):
            await client.node.ended.wait()
        assert client.why_lost == "it has shut down"


async def test_a_request_may_have_an_infinite_timeout(client):
    for timeout in (1e20, inf):
        assert await client.call("ping", {}, timeout) == "pong"


async def test_a_request_that_times_out_is_cancelled_on_the_node(client, foo):
    await client.call("watch", {"timeout": 0.0}, 5.0)
    with pytest.raises(CallTimeout):
        await client.call("watch", {"timeout": 60.0}, 0.05)
    (tool,) = foo.kernel.clients
    await until(lambda: not tool.open_calls)


async def test_an_argument_that_cannot_be_encoded_leaves_no_pending_call(client):
    with pytest.raises(Exception, match="cannot send"):
        await client.call("find", {"key": object()}, 5.0)
    assert not client.calls.pending


async def test_an_error_in_the_block_is_raised_unchanged(foo, destination):
    with pytest.raises(KeyError):
        async with open_client(destination(foo)):
            raise KeyError("mine")


async def test_a_node_with_another_name_is_refused(foo, destination):
    with pytest.raises(WrongNode):
        async with open_client(destination(foo, instance="bar")):
            pass


async def test_the_second_cookie_is_tried_after_the_first(foo, destination):
    to = destination(foo)
    to = type(to)(address=to.address, cookies=(b"ghost", *to.cookies))
    async with open_client(to) as client:
        assert await client.call("ping", {}, 5.0) == "pong"


async def test_a_lost_connection_is_restored(start_node, destination):
    messages = []
    async with trio.open_nursery() as nursery:
        async with start_node("foo") as foo:
            kept = PersistentConnection(destination(foo), messages.append)
            await nursery.start(kept.run)
            assert await kept.client.call("ping", {}, 5.0) == "pong"
        await until(lambda: not kept.connected)
        with pytest.raises(NodeDown, match="not connected to foo"):
            _ = kept.client
        async with start_node("foo", port=foo.port):
            await until(lambda: kept.connected)
            assert await kept.client.call("ping", {}, 5.0) == "pong"
        nursery.cancel_scope.cancel()
    assert messages[0] == 'connected to foo · ring "ring" · 1 node · protocol 1'
    assert messages[1].startswith("disconnected from foo: ")
    assert messages[2] == messages[0]


async def test_a_failed_first_connection_is_not_retried(destination, start_node):
    async with start_node("foo") as foo:
        to = destination(foo)
    with pytest.raises(NodeDown):
        await PersistentConnection(to).run()


async def test_a_changed_cookie_is_reported_once(start_node, destination):
    messages = []
    async with trio.open_nursery() as nursery:
        async with start_node("foo") as foo:
            kept = PersistentConnection(destination(foo), messages.append)
            await nursery.start(kept.run)
        async with start_node("foo", port=foo.port, cookie="ghost") as ghost:
            await until(lambda: ghost.statistics().rejected.get("cookie", 0) >= 3)
        nursery.cancel_scope.cancel()
    refused = [line for line in messages if line.startswith("cannot reconnect to foo")]
    assert len(refused) == 1
    assert WrongCookie.__name__ not in refused[0]
