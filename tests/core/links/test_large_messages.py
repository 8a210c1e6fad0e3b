"""Large messages: order, fairness to small messages, limits, and faults."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from clusterkit import GenServer, call, cast
from clusterkit.config import Config
from clusterkit.errors import CallTimeout, ClusterError, MailboxFull, RemoteFault
from clusterkit.testing.sim import simulate
from tests.promises import Promise
from tests.sim.rings import Collector, form, until

LARGE = bytes(5_000_000)
"""The memory network takes over a second to carry it over a link with `LATENCY`."""

LATENCY = 0.02


class Desk(GenServer):
    """Records the order in which messages arrive, and returns large values."""

    def __init__(self):
        self.log = []

    @cast
    async def note(self, name, ballast=b""):
        self.log.append(name)

    @call
    async def read(self, ballast=b""):
        return list(self.log)

    @call
    async def mint(self, size):
        return bytes(size)

    @call
    async def mint_and_end(self, size):
        self.exit()
        return bytes(size)


def handled(node, actor):
    (row,) = [row for row in node.statistics().actors if row.name == actor]
    return row.handled


async def two(sim, **options):
    actors = {"desk": Desk, "other": Desk}
    a, b = await form(sim, "ab", actors=actors, **options)
    sim.delay("a", "b", LATENCY)
    return a, b


@Promise("call-at-most-once")
def test_small_messages_overtake_large_ones_for_other_actors_only(sim_seed):
    async def main(sim):
        a, _ = await two(sim)
        began = sim.now
        a.cast_nowait("desk@b", "note", 1)
        a.cast_nowait("desk@b", "note", 2, LARGE)
        a.cast_nowait("desk@b", "note", 3)
        a.cast_nowait("other@b", "note", "quick")
        assert await a.call("other@b", "read") == ["quick"]
        assert sim.now - began < 0.2
        assert await a.call("desk@b", "read") == [1, 2, 3]
        assert sim.now - began > 1

    simulate(main, seed=sim_seed)


def test_pings_overtake_a_large_message():
    async def main(sim):
        a, _ = await two(sim)
        await a.cast("desk@b", "note", 1, LARGE)
        for _ in range(5):
            began = sim.now
            await a.ping("b")
            assert sim.now - began < 0.2
        assert await a.call("other@b", "read") == []

    simulate(main)


def test_small_answers_overtake_a_large_one():
    async def main(sim):
        a, _ = await two(sim)
        sizes = []

        async def fetch(size):
            sizes.append(len(await a.call("desk@b", "mint", size, timeout=30)))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(fetch, len(LARGE))
            await trio.sleep(0.1)
            nursery.start_soon(fetch, 1)
        assert sizes == [1, len(LARGE)]

    simulate(main)


def test_large_messages_for_different_actors_take_turns():
    async def main(sim):
        a, b = await two(sim)
        await a.cast("desk@b", "note", "large", LARGE)
        await a.cast("other@b", "note", "less", bytes(200_000))
        await until(lambda: True)
        began = sim.now
        while not await b.call("other", "read"):
            await trio.sleep(0.01)
        assert await b.call("desk", "read") == []
        assert sim.now - began < 1

    simulate(main)


def test_a_down_message_arrives_after_a_large_answer():
    async def main(sim):
        events = []

        class Watcher(GenServer):
            @call
            async def ask(self):
                self.monitor("desk@b")

            async def handle_info(self, message):
                events.append((message.reason, a.statistics().pending_calls))

        a, _ = await two(sim)
        await a.start("watcher", Watcher)
        await a.call("watcher", "ask")
        answer = await a.call("desk@b", "mint_and_end", len(LARGE), timeout=30)
        assert len(answer) == len(LARGE)
        await until(lambda: events)
        assert events == [("normal", 0)]

    simulate(main)


def test_a_call_that_times_out_half_sent_never_runs():
    async def main(sim):
        a, b = await two(sim)
        with pytest.raises(CallTimeout):
            await a.call("desk@b", "read", LARGE, timeout=0.2)
        assert a.kernel.links()[0].outbox_bytes < 1000
        await a.cast("desk@b", "note", "next")
        assert await a.call("desk@b", "read") == ["next"]
        assert b.kernel.assembly.taken == 0
        assert handled(b, "desk") == 2

    simulate(main)


@Promise("cast-is-handled")
def test_broken_links_lose_no_large_messages(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", actors={"list": Collector})

        async def speak(node, to):
            for n in range(30):
                await node.cast(f"list@{to}", "add", [n, bytes(n * 20_000)])

        async with trio.open_nursery() as nursery:
            nursery.start_soon(speak, a, "b")
            nursery.start_soon(speak, b, "a")
            for _ in range(10):
                await trio.sleep(sim.rng.random() * 0.2)
                sim.cut("a", "b")
        for node, peer in ((a, "b"), (b, "a")):
            items = await node.call(f"list@{peer}", "all", timeout=60)
            assert [n for n, _ in items] == list(range(30))
            assert all(len(data) == n * 20_000 for n, data in items)
            assert node.kernel.assembly.taken == 0

    simulate(main, seed=sim_seed)


def test_a_half_sent_message_is_sent_again_after_a_restart():
    async def main(sim):
        a, _ = await form(sim, "ab", actors={"list": Collector})
        sim.delay("a", "b", LATENCY)
        await a.cast("list@b", "add", LARGE)
        await trio.sleep(0.1)
        await sim.crash("b")
        await trio.sleep(0.1)
        b = await sim.restart("b")
        await until(lambda: handled(b, "list") == 1, 30)
        assert await b.call("list", "all") == [LARGE]

    simulate(main)


async def send_large_call(node, to, data=LARGE):
    """Send a call that takes room at a node, and do not wait for its answer."""

    async def ask():
        with suppress(ClusterError):
            await node.call(f"desk@{to}", "read", data, timeout=60)

    node._runtime.spawn(ask)
    await trio.sleep(0.2)


def test_beyond_the_assembly_limit_calls_are_refused_and_casts_arrive():
    async def main(sim):
        config = Config(assembly_bytes=7_500_000)
        nodes = await form(sim, "abc", actors={"desk": Desk}, config=config)
        a, b, c = nodes
        for node in (a, b):
            sim.delay(node.name, "c", LATENCY)
        await send_large_call(a, "c")
        began = sim.now
        with pytest.raises(MailboxFull):
            await b.call("desk@c", "read", LARGE, timeout=30)
        assert sim.now - began < 0.2
        assert b.kernel.links()[1].outbox_bytes < 1000
        await b.cast("desk@c", "note", "cast", LARGE)
        assert await b.call("desk@c", "read", timeout=30) == ["cast"]
        assert await b.call("desk@c", "read", LARGE, timeout=30) == ["cast"]
        assert c.statistics().busy == {"no_room": 1}
        assert c.statistics().dropped == {}
        assert c.kernel.assembly.taken == 0

    simulate(main)


def test_a_call_fails_if_there_is_no_room_for_its_answer():
    async def main(sim):
        config = Config(assembly_bytes=7_500_000)
        a, b, c = await form(sim, "abc", actors={"desk": Desk}, config=config)
        sim.delay("a", "b", LATENCY)
        await send_large_call(b, "a")
        with pytest.raises(RemoteFault) as caught:
            await a.call("desk@c", "mint", len(LARGE))
        assert caught.value.type == "NoRoom"
        assert a.statistics().dropped == {"no_room": 1}
        assert c.statistics().late_replies == 0

    simulate(main)


def test_many_large_calls_do_not_delay_small_ones():
    async def main(sim):
        a, _ = await two(sim)
        began = sim.now
        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(
                    lambda: a.call("desk@b", "read", bytes(1_000_000), timeout=60)
                )
            await trio.sleep(0.1)
            for _ in range(5):
                asked = sim.now
                await a.ping("b")
                assert sim.now - asked < 0.2
            # Messages that wait for their turn are not encoded yet.
            assert a.kernel.links()[0].outbox_bytes < 3_000_000
        assert sim.now - began > 5

    simulate(main)


def test_a_large_call_that_is_never_sent_times_out():
    async def main(sim):
        a, b = await two(sim)
        await a.cast("desk@b", "note", "first", LARGE)
        with pytest.raises(CallTimeout):
            await a.call("desk@b", "read", bytes(1_000_000), timeout=0.1)
        assert await a.call("desk@b", "read", timeout=60) == ["first"]
        assert handled(b, "desk") == 2

    simulate(main)


def test_only_senders_of_large_casts_wait_for_room():
    async def main(sim):
        a, _ = await two(sim, config=Config(outbox_bytes=8_000_000))
        sent = []

        async def send():
            for n in range(4):
                await a.cast("desk@b", "note", n, LARGE)
                sent.append(n)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send)
            await trio.sleep(0.1)
            assert sent == [0]
            began = sim.now
            await a.cast("other@b", "note", "quick")
            assert await a.call("other@b", "read") == ["quick"]
            assert sim.now - began < 0.2
        assert await a.call("desk@b", "read", timeout=60) == [0, 1, 2, 3]

    simulate(main)


def test_peers_that_crash_free_the_room_of_their_large_messages():
    async def main(sim):
        nodes = await form(sim, "abcdef", actors={"desk": Desk})
        b, *_, f = nodes[1:]
        for node in nodes[1:5]:
            sim.delay("a", node.name, LATENCY)
            await send_large_call(node, "a", bytes(16_000_000))
        await until(lambda: nodes[0].kernel.assembly.taken > 60_000_000)
        for node in nodes[1:5]:
            await sim.crash(node.name)
        with pytest.raises(MailboxFull):
            await f.call("desk@a", "read", bytes(10_000_000))
        await trio.sleep(60)
        assert await f.call("desk@a", "read", bytes(10_000_000)) == []
        assert not b.kernel.is_connected("a")

    simulate(main)
