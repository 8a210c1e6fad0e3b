"""A tool that has paused, as after Ctrl-Z, connects again if its node has dropped it."""

import signal
import sys
from subprocess import DEVNULL, PIPE

import pytest
import trio

from clusterkit import GenServer, call
from clusterkit.core import HashRing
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
async def test_a_pending_request_is_repeated_only_if_it_reads(
    client, foo, only_reads, monkeypatch
):
    def drop_before_the_answer(ring):
        monkeypatch.undo()
        pause(client, foo)
        return nodes(ring)

    nodes = HashRing.nodes
    monkeypatch.setattr(HashRing, "nodes", drop_before_the_answer)
    request = client.call("nodes", {}, 30, only_reads=only_reads)
    if only_reads:
        assert len(await request) == 1
    else:
        with pytest.raises(NodeDown):
            await request


async def test_an_answer_that_arrives_during_ctrl_z_is_printed(foo):
    has_begun, may_end = trio.Event(), trio.Event()

    class Slow(GenServer):
        @call
        async def work(self):
            has_begun.set()
            await may_end.wait()
            return "done"

    await foo.start("slow", Slow())
    words = "-m", "clusterkit", "-p", str(foo.port), "--timeout", "3"
    command = [sys.executable, *words, "call", "slow", "work"]
    tool = await trio.lowlevel.open_process(command, stdin=DEVNULL, stdout=PIPE)
    try:
        await has_begun.wait()
        tool.send_signal(signal.SIGSTOP)
        may_end.set()
        while foo.kernel.clients:
            await trio.sleep(0.05)
        tool.send_signal(signal.SIGCONT)
        assert b'"done"' in await tool.stdout.receive_some()
        assert await tool.wait() == 0
    finally:
        tool.kill()
        await tool.wait()
        await tool.stdout.aclose()
