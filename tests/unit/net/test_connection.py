"""A connection: bugs in record handlers, and pings."""

from __future__ import annotations

import trio

from clusterkit.events import LinkDown
from tests.unit.nodes import hearing, pair, virtual
from tests.unit.servers import Sink
from tests.waiting import until


@virtual
async def test_a_bug_in_a_record_handler_ends_the_connection_not_the_node(caplog):
    async with pair(actors={"sink": Sink}) as (a, b):
        observer = b.kernel.observer
        table = observer._table
        observer._table = {**table, 9: lambda *_: 1 / 0}
        async with hearing(b, LinkDown) as heard:
            a._runtime.post_control(a.kernel.peers["b"], [9, "sink"])
            await until(lambda: b.kernel.peers["a"].reconnects == 1)
        assert heard == [LinkDown("a", "error")]
        assert "ZeroDivisionError" in caplog.text
        # The record counts as received, so the peer does not send it again.
        await a.cast("sink@b", "put", 1)
        assert await a.call("sink@b", "read") == [1]
        assert b.kernel.peers["a"].reconnects == 1
        observer._table = table  # a shutdown sends such a record on each connection


@virtual
async def test_several_tasks_can_probe_at_once():
    async with pair() as (a, _):
        answers = []

        async def probe():
            connection = a.kernel.peers["b"].connection
            answers.append(await connection.probe(0.5))

        for _ in range(2):  # a second probe needs a second answer
            async with trio.open_nursery() as nursery:
                for _ in range(3):
                    nursery.start_soon(probe)
        assert answers == [True] * 6
        a.network.partition({"a"}, {"b"})
        await probe()
        assert answers[6:] == [False]


@virtual
async def test_a_probe_takes_the_last_bytes_of_a_peer_for_no_answer():
    async with pair(actors={"sink": Sink}) as (a, b):
        a.network.delay("a", "b", 0.1)
        await a.cast("sink@b", "put", 1)
        await trio.sleep(0.05)
        a.kernel.peers["b"].connection.detach("closed")
        assert not await b.kernel.peers["a"].connection.probe(1.0)
        assert await b.call("sink", "read") == [1]


@virtual
async def test_a_peer_that_goes_on_sending_is_alive_though_its_pong_is_late():
    async with pair(actors={"sink": Sink}) as (a, b):
        a.network.delay("a", "b", 0.8)
        await a.cast("sink@b", "put", 1)
        assert await b.kernel.peers["a"].connection.probe(1.0)
