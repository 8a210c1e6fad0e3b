"""While both processes live, no message is lost, repeated or reordered."""

from __future__ import annotations

import pytest
import trio

from clusterkit.config import Config
from clusterkit.testing.sim import simulate
from tests.core.links.conversations import converse, cuts, mixed_faults, pair
from tests.promises import Promise
from tests.sim.rings import Collector, form, links, until


@Promise("cast-is-handled")
def test_links_broken_at_any_byte_lose_no_message(sim_seed):
    async def main(sim):
        async with pair(sim) as ledger:
            faults = cuts(sim, 50, 5)
            await converse(ledger, faults, count=250, seconds=5)
            assert sim.nodes["a"].kernel.links()[0].reconnects > 20
            assert ledger.outcomes.keys() == {"answered"}

    simulate(main, seed=sim_seed)


@Promise("cast-is-handled")
def test_links_broken_with_a_full_window_lose_no_message(sim_seed):
    async def main(sim):
        config = Config(window_bytes=2000, window_records=20, ack_bytes=500)
        async with pair(sim, config=config) as ledger:
            faults = cuts(sim, 50, 2.5)
            await converse(ledger, faults, count=250, seconds=2.5)
            assert sim.nodes["a"].kernel.links()[0].reconnects > 20

    simulate(main, seed=sim_seed)


@Promise("call-at-most-once")
def test_mixed_faults_lose_no_cast_and_repeat_no_call(sim_seed):
    async def main(sim):
        async with pair(sim) as ledger:
            faults = mixed_faults(sim, 30, 15)
            await converse(ledger, faults, count=500, seconds=15)

    simulate(main, seed=sim_seed)


def test_dials_from_both_sides_at_once_lead_to_one_connection(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", actors={"list": Collector})
        await until(lambda: links(a) == "b" and links(b) == "a", 3)
        for n, delay in enumerate((0.0, 0.0001, 0.001, 0.01, 0.05) * 4):
            sim.delay("a", "b", delay)
            sim.cut("a", "b")
            a.cast_nowait("list@b", "add", n)
            b.cast_nowait("list@a", "add", n)
            await until(lambda: links(a) == "b" and links(b) == "a", 3)
            await trio.sleep(2)
            for name in "ab":
                assert len(sim.network.host(name).streams) == 1
        for node in (a, b):
            assert await node.call("list", "all") == list(range(20))

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("dialler", ["a", "b"])
def test_it_is_enough_if_one_side_can_dial(sim_seed, dialler):
    async def main(sim):
        async with pair(sim) as ledger:
            other = "b" if dialler == "a" else "a"
            sim.network.wall(other, dialler)
            faults = cuts(sim, 20, 5)
            await converse(ledger, faults, count=150, seconds=5)
            assert sim.nodes["a"].kernel.links()[0].reconnects > 5

    simulate(main, seed=sim_seed)


def test_a_link_is_up_again_half_a_second_after_an_outage():
    """The 99th percentile for outages of up to ten seconds, in virtual time."""

    async def main(sim):
        a, b = await form(sim, "ab")
        waits = []
        for _ in range(200):
            sim.partition({"a"}, {"b"})
            sim.cut("a", "b")
            await trio.sleep(sim.rng.random() * 9)
            sim.heal()
            since = sim.now
            await until(lambda: links(a) == "b" and links(b) == "a")
            waits.append(sim.now - since)
            await trio.sleep(1.5)
        waits.sort()
        assert waits[197] <= 0.5, waits[-10:]

    simulate(main)


def test_a_link_is_up_again_a_tenth_of_a_second_after_a_reset():
    async def main(sim):
        a, b = await form(sim, "ab")
        await until(lambda: links(a) == "b" and links(b) == "a", 3)

        def sessions():
            return [node.kernel.links()[0].reconnects for node in (a, b)]

        for _ in range(100):
            before = sessions()
            sim.cut("a", "b")
            await until(lambda b=before: all(map(int.__gt__, sessions(), b)), 0.1)
            await trio.sleep(sim.rng.random() * 3)

    simulate(main)


def test_a_peer_that_returns_after_minutes_is_reached_within_seconds(sim_seed):
    async def main(sim):
        a, _ = await form(sim, "ab", disk=True)
        sim.network.wall("b", "a")  # only a dials
        await sim.crash("b")
        await trio.sleep(300)
        await sim.restart("b")
        await until(lambda: links(a) == "b", 5.1)

    simulate(main, seed=sim_seed)
