"""Links to nodes that are gone are not dialled, however they came about."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from clusterkit import Config, GenServer, call
from clusterkit.errors import ClusterError, NodeUnknown
from clusterkit.events import Undelivered
from clusterkit.testing.sim import simulate
from tests.sim.rings import Collector, form, listening, members, until

SOON = 8.0
"""Virtual seconds within which a link that only holds gossip is gone."""


class Watcher(GenServer):
    @call
    async def watch(self, target):
        self.monitor(target)

    @call(concurrent=True)
    async def wait(self, seconds):
        await trio.sleep(seconds)

    async def handle_info(self, message):
        pass


def peers(node):
    return "".join(link.peer for link in node.kernel.links())


def dials(sim):
    return sum("refused" in line for line in sim.lines)


async def nobody_is_dialled(sim, seconds=10.0):
    before = dials(sim)
    await trio.sleep(seconds)
    assert dials(sim) == before


def test_nodes_that_leave_together_leave_no_links(sim_seed):
    async def work(sim, name, seed, lasts):
        node = await sim.start(name)
        await node.meet(seed)
        await trio.sleep(lasts)
        await sim.stop(name)

    async def main(sim):
        a, b = await form(sim, "ab")
        async with trio.open_nursery() as nursery:
            for number, name in enumerate("uvwxyz"):
                sim.delay(name, "a", 0.002)
                sim.delay(
                    name, "b", 0.004 * number
                )  # b learns of the leave from others
                nursery.start_soon(work, sim, name, a.address, 0.02 * number)
        await until(lambda: (peers(a), peers(b)) == ("b", "a"), SOON)
        await nobody_is_dialled(sim)

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("how", ["left", "removed", "reaped"])
def test_messages_for_a_former_member_do_not_keep_its_link(sim_seed, how):
    async def main(sim):
        config = Config(remove_after=3.0) if how == "reaped" else None
        a, _, c = await form(sim, "abc", config=config, actors={"watcher": Watcher})
        await (sim.stop if how == "left" else sim.crash)("c")
        if how == "removed":
            await a.gossip.remove("c")
        await until(lambda: (members(a), peers(a)) == ("ab", "b"), 30)
        async with listening(a, Undelivered) as lost:
            await a.cast(f"items@{c.address}", "add", 1)
            await a.call("watcher", "watch", "items@c")
            await until(lambda: lost, 15)
        assert (lost, peers(a)) == ([Undelivered("c", "items", 1)], "b")
        with pytest.raises(NodeUnknown):
            await a.cast("items@c", "add", 2)

    simulate(main, seed=sim_seed)


def test_a_node_that_left_stops_dialling_its_dead_ring(sim_seed):
    async def main(sim):
        a, _ = await form(sim, "ab")
        await sim.crash("b")
        await a.gossip.leave()
        await trio.sleep(100)  # it offers its state after 10, 30 and 70 seconds
        assert peers(a) == ""

    simulate(main, seed=sim_seed)


def test_a_node_found_by_its_beacons_is_not_dialled_after_it_left(sim_seed):
    async def main(sim):
        a = await sim.start("a", discover=True)
        await sim.start("w", discover=True)
        await until(lambda: members(a) == "aw")
        await sim.stop("w")
        await trio.sleep(SOON)
        await nobody_is_dialled(sim)
        await sim.restart("w")
        await until(lambda: members(a) == "aw")

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("end", ["stop", "crash"])
def test_a_caller_that_was_no_member_is_dialled_only_for_new_messages(sim_seed, end):
    async def ask(node, target):
        with suppress(ClusterError):  # the node ends first
            await node.call(target, "wait", 0.2)

    async def main(sim):
        a = await sim.start("a", actors={"watcher": Watcher})
        caller = await sim.start("w", actors={"items": Collector})
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask, caller, f"watcher@{a.address}")
            await trio.sleep(0.1)
            await getattr(sim, end)("w")
        await trio.sleep(SOON)
        assert peers(a) == ("" if end == "stop" else "w")
        await nobody_is_dialled(sim)
        await a.ref(Collector, "items", at="w").cast(Collector.add, 1)
        await trio.sleep(30)  # a cast of the program waits for ever
        again = await sim.restart("w")
        await trio.sleep(6)
        assert await again.call("items", "all") == [1]

    simulate(main, seed=sim_seed)


def test_a_node_that_is_back_at_once_keeps_its_link_and_the_calls_on_it(sim_seed):
    async def main(sim):
        a = await sim.start("a")
        options = {"actors": {"w": Watcher}, "seeds": [a.address]}
        await sim.start("b", **options)
        await sim.converged()
        link = a.kernel.peers["b"]
        is_back = trio.Event()
        link.wait_sent = is_back.wait  # a late acknowledgement
        await sim.stop("b")
        await sim.start("b", **options)
        await sim.converged()
        assert a.kernel.peers["b"] is link
        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.call, "w@b", "wait", 1)
            await until(lambda: sim.nodes["b"].kernel.peers["a"].open_calls, 1)
            is_back.set()

    simulate(main, seed=sim_seed)
