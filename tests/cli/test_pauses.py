"""A tool that has paused, as after Ctrl-Z, connects again if its node has dropped it."""

import pytest
import trio

from clusterkit.errors import NodeDown


def pause(client, node=None):
    """Leave things as a long pause does. The tool has not read yet that it is dropped."""
    client._awake_at -= 60
    for peer in [*node.kernel.clients] if node else []:
        peer.connection.detach("dead")


@pytest.mark.parametrize("is_dropped", [False, True])
async def test_a_request_after_a_pause_is_answered(client, foo, is_dropped):
    before = client.node
    pause(client, foo if is_dropped else None)
    assert [row["id"] for row in await client.call("nodes", {}, 30)] == ["foo"]
    assert (client.node is not before, client.ended.is_set()) == (is_dropped, False)


@pytest.mark.parametrize("only_reads", [False, True])
async def test_a_pending_request_is_repeated_only_if_it_reads(client, foo, only_reads):
    async def drop():
        pause(client, foo)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(drop)
        call = client.call("nodes", {}, 30, only_reads=only_reads)
        if only_reads:
            assert len(await call) == 1
        else:
            with pytest.raises(NodeDown):
                await call
