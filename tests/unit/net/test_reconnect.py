"""Reconnecting: how soon a broken link is up again, and that no message is lost."""

from __future__ import annotations

import itertools
from random import Random

import pytest
import trio

from clusterkit import GenServer, call
from clusterkit.errors import NodeDown
from clusterkit.events import LinkDown
from clusterkit.testing import MemoryNetwork
from tests.promises import Promise
from tests.unit.nodes import hearing, link_of, on_network, pair, virtual
from tests.unit.servers import Sink
from tests.waiting import until


@virtual
async def test_a_silent_peer_is_dead_after_three_seconds():
    async with pair() as (a, _), hearing(a, LinkDown) as heard:
        await trio.sleep(0.5)
        began = trio.current_time()
        a.network.partition({"a"}, {"b"})
        await until(lambda: heard)
        assert heard == [LinkDown("b", "dead")]
        assert 2 <= trio.current_time() - began <= 3.1


@virtual
async def test_a_peer_with_a_blocked_actor_still_answers_pings():
    class Stuck(GenServer):
        @call
        async def hang(self):
            await trio.sleep(100)
            return "after all"

    async with pair(actors={"x": Stuck}) as (a, _):
        assert await a.call("x@b", "hang", timeout=200) == "after all"
        assert link_of(a).reconnects == 0


@virtual
async def test_a_link_is_down_when_it_had_no_session_for_two_seconds():
    async with pair() as (a, _):
        a.network.partition({"a"}, {"b"})
        a.network.cut("a", "b")
        began = trio.current_time()
        await until(lambda: link_of(a).state == "down")
        assert trio.current_time() - began == pytest.approx(2, abs=0.05)
        a.network.heal()


@Promise("call-ends-in-time")
@virtual
async def test_a_pending_call_fails_when_its_node_is_down():
    async with pair(actors={"sink": Sink}) as (a, _):
        async with trio.open_nursery() as nursery:

            async def ask():
                with pytest.raises(NodeDown) as caught:
                    await a.call("sink@b", "sleep", 100, timeout=60)
                assert caught.value.outcome == "unknown"

            nursery.start_soon(ask)
            await trio.sleep(0.1)
            a.network.partition({"a"}, {"b"})
            a.network.cut("a", "b")
            began = trio.current_time()
        assert trio.current_time() - began == pytest.approx(2, abs=0.05)
        a.network.heal()


@Promise("call-ends-in-time")
@virtual
async def test_an_unsent_call_fails_as_not_sent():
    async with pair(actors={"sink": Sink}) as (a, _):
        a.network.partition({"a"}, {"b"})
        a.network.cut("a", "b")
        await trio.sleep(0.1)
        with pytest.raises(NodeDown) as caught:
            await a.call("sink@b", "read")
        assert caught.value.outcome == "not sent"
        a.network.heal()
        await trio.sleep(10)
        assert await a.call("sink@b", "read") == []


@Promise("call-at-most-once")
@virtual
async def test_a_call_survives_short_outages():
    async with pair(actors={"sink": Sink}) as (a, _):

        async def ask():
            assert await a.call("sink@b", "sleep", 3) == 3

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            for _ in range(4):
                await trio.sleep(0.5)
                a.network.cut("a", "b")
        assert link_of(a).reconnects == 4


@virtual
async def test_a_cut_link_is_back_within_a_third_of_a_second():
    async with pair() as (a, _):
        for _ in range(50):
            a.network.cut("a", "b")
            began = trio.current_time()
            await trio.sleep(0.001)
            await until(lambda: a.kernel.is_connected("b"))
            assert trio.current_time() - began <= 0.31


@virtual
async def test_pauses_between_dials_grow_and_have_two_caps():
    lines = []
    network = MemoryNetwork(Random(0), trace=lines.append)
    network.host("b")  # the host exists, but has no listener
    async with on_network(network, "a") as a:
        times = []

        class Recorder:
            look_up = a.kernel.transport.look_up

            async def connect(self, address, inner=a.kernel.transport):
                times.append(trio.current_time())
                return await inner.connect(address)

        a.kernel.transport = Recorder()
        await a.cast("sink@b@b:7022", "put", 1)  # so that the link needs a connection
        await trio.sleep(200)
    pauses = [(start, end - start) for start, end in itertools.pairwise(times)]
    early = [pause for at, pause in pauses if at < 9.5]
    late = [pause for at, pause in pauses if at > 15]
    assert max(early[:2]) <= 0.04
    assert 0.2 < max(early) <= 0.3
    assert 4 < max(late) <= 5
    assert min(late) < 1  # full jitter


@virtual
async def test_connect_gives_up_after_two_seconds():
    network = MemoryNetwork(Random(0))
    network.host("b")
    async with on_network(network, "a") as a:
        began = trio.current_time()
        with pytest.raises(NodeDown, match="refused"):
            await a.kernel.connect("b@b:7022")
        assert trio.current_time() - began == pytest.approx(2, abs=0.05)


@virtual
async def test_connect_dials_at_once_even_during_a_long_pause():
    network = MemoryNetwork(Random(0))
    network.host("b")
    async with on_network(network, "a") as a:
        with pytest.raises(NodeDown):
            await a.kernel.connect("b@b:7022")
        for _ in range(5):
            await trio.sleep(20)
            async with on_network(network, "b"):
                began = trio.current_time()
                await a.kernel.connect("b@b:7022")
                assert trio.current_time() - began < 0.1


@virtual
async def test_connect_can_fail_several_times():
    network = MemoryNetwork(Random(0))
    network.host("b")
    async with on_network(network, "a") as a:
        for _ in range(3):
            began = trio.current_time()
            with pytest.raises(NodeDown):
                await a.kernel.connect("b@b:7022")
            assert trio.current_time() - began == pytest.approx(2, abs=0.05)


@virtual
async def test_a_link_reconnects_to_a_restarted_node_by_itself():
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a") as a:
        async with on_network(network, "b") as b:
            await a.kernel.connect(b.address)
            network.crash("b")
        await trio.sleep(100)
        async with on_network(network, "b"):
            await until(lambda: a.kernel.is_connected("b"), seconds=5.1)


@virtual
async def test_a_failed_connect_stops_the_dialling():
    network = MemoryNetwork(Random(0))
    network.host("b")
    async with on_network(network, "a") as a:
        with pytest.raises(NodeDown):
            await a.kernel.connect("b@b:7022")
        with trio.move_on_after(1):
            await a.kernel.connect("b@b:7022")
        await trio.sleep(10)
        async with on_network(network, "b"):
            await trio.sleep(30)
            assert not a.kernel.is_connected("b")
            await a.kernel.connect("b@b:7022")


@virtual
async def test_a_cancelled_connect_does_not_stop_the_dialling_for_others():
    network = MemoryNetwork(Random(0))
    network.host("b")
    async with on_network(network, "a") as a:

        async def wait(seconds):
            with trio.move_on_after(seconds):
                await a.kernel.connect("b@b:7022")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait, 0.5)
            nursery.start_soon(wait, 0.9)
            nursery.start_soon(wait, 60)
            await trio.sleep(1)
            async with on_network(network, "b"):
                await until(lambda: a.kernel.is_connected("b"), seconds=1)
        assert a.kernel.is_connected("b") is False  # `b` has shut down by now
        assert a.kernel.peers["b"].pinned


@virtual
async def test_a_kept_link_reconnects_after_a_failed_connect():
    async with pair() as (a, b):
        a.network.partition({"a"}, {"b"})
        a.network.cut("a", "b")
        await trio.sleep(0.1)
        with pytest.raises(NodeDown):
            await a.kernel.connect(b.address)
        a.network.heal()
        await until(lambda: a.kernel.is_connected("b"))


@Promise("cast-is-handled")
@virtual
async def test_casts_sent_during_outages_arrive_once_and_in_order():
    async with pair(actors={"sink": Sink}) as (a, _):
        for i in range(200):
            await a.cast("sink@b", "put", i)
            if i % 10 == 5:
                a.network.cut("a", "b")
            if i == 80:
                a.network.partition({"a"}, {"b"})
            if i == 160:
                a.network.heal()
            await trio.sleep(0.1)
        await trio.sleep(10)
        assert await a.call("sink@b", "read") == list(range(200))


@virtual
async def test_a_half_open_connection_loses_nothing():
    """One end gets a reset, and for the other the connection is silent for ever."""
    for first, second in (("a", "b"), ("b", "a")):
        async with pair(actors={"sink": Sink}) as (a, _):
            for i in range(60):
                await a.cast("sink@b", "put", i)
                if i % 20 == 10:
                    a.network.cut(first, second, half_open=True)
                await trio.sleep(0.5)
            await trio.sleep(20)
            assert await a.call("sink@b", "read") == list(range(60))


@virtual
async def test_nodes_connect_if_only_one_can_reach_the_other():
    for walled in (("a", "b"), ("b", "a")):
        async with pair(actors={"sink": Sink}, connected=False) as (a, b):
            await a.start("sink", Sink)
            a.network.wall(*walled)
            dialer, other = (b, a) if walled[0] == "a" else (a, b)
            await dialer.kernel.connect(other.address)
            for round_ in range(3):
                await a.cast("sink@b", "put", round_)
                await b.cast("sink@a", "put", round_)
                a.network.cut("a", "b")
                await trio.sleep(1)
            assert await a.call("sink@b", "read") == [0, 1, 2]
            assert await b.call("sink@a", "read") == [0, 1, 2]


@pytest.mark.parametrize("seed", range(10))
@virtual
async def test_simultaneous_dials_settle_on_one_session(seed):
    network = MemoryNetwork(Random(seed))
    network.everywhere(delay=0.01, spread=0.02)
    async with (
        on_network(network, "b", actors={"sink": Sink}) as b,
        on_network(network, "a", actors={"sink": Sink}) as a,
    ):
        a.kernel.set_address(b.info)
        b.kernel.set_address(a.info)
        for round_ in range(10):
            await a.cast("sink@b", "put", round_)
            await b.cast("sink@a", "put", round_)
            await trio.sleep(0.3)
            network.cut("a", "b")
        await trio.sleep(3)
        for node, target in ((a, "sink@b"), (b, "sink@a")):
            assert await node.call(target, "read") == list(range(10))
            assert len(node.kernel.links()) == 1
        assert a.kernel.peers["b"].session_number == b.kernel.peers["a"].session_number
        await trio.sleep(5)
        assert network.statistics().streams == 2
