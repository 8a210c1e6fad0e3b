"""A handler that blocks the event loop: data that arrives meanwhile still counts."""

from __future__ import annotations

from random import Random

import trio

from clusterkit import GenServer, call
from tests.unit.nodes import pair, virtual


class Echo(GenServer):
    @call
    async def echo(self, value):
        return value


def block_event_loop(seconds):
    """Let time pass while no task can run."""
    trio.lowlevel.current_clock().jump(seconds)


@virtual
async def test_a_peer_with_unread_bytes_is_not_declared_dead():
    async with pair() as (a, b):
        await trio.testing.wait_all_tasks_blocked()
        for _ in range(30):
            for node, peer in ((a, "b"), (b, "a")):
                connection = node.kernel.peers[peer].connection
                connection.session.queue_ping()
                connection.flush()
            block_event_loop(3.5)
            await trio.sleep(0.1)
        assert a.kernel.links()[0].reconnects == 0
        assert b.kernel.links()[0].reconnects == 0


@virtual
async def test_nodes_that_stall_together_keep_their_link():
    rng = Random(0)
    async with pair() as (a, b):
        for _ in range(60):
            await trio.sleep(rng.uniform(0, 2))
            block_event_loop(rng.uniform(0, 12))
        await trio.sleep(5)
        assert [node.kernel.links()[0].reconnects for node in (a, b)] == [0, 0]


@virtual
async def test_a_call_with_an_unread_answer_does_not_time_out():
    async with pair(actors={"x": Echo}) as (a, b):
        for number in range(30):
            async with trio.open_nursery() as nursery:

                async def ask(number=number):
                    assert await a.call("x@b", "echo", number, timeout=1) == number

                b.pause("x")
                nursery.start_soon(ask)
                await trio.testing.wait_all_tasks_blocked()
                (record,) = b.kernel.peers["a"].open_calls.values()
                b._runtime.inbound_calls.reply(b.kernel.peers["a"], record, number)
                b.kernel.peers["a"].flush()
                block_event_loop(1.5)
            b.resume("x")
