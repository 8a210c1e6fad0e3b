"""Monitors of nodes under broken links, partitions and restarts."""

from __future__ import annotations

from itertools import pairwise

import pytest
import trio

from clusterkit import Down, GenServer, call, cast
from clusterkit.testing import simulate


class Watcher(GenServer):
    """Monitors node `b`; records its Down messages and its incarnations."""

    def __init__(self, received):
        self.received = received

    @call
    async def begin(self):
        self.monitor_node("b")

    @cast
    async def record(self, incarnation):
        self.received.append(incarnation)

    async def handle_info(self, message):
        self.received.append(message)
        await trio.sleep(0.05)  # a monitor fires at once while the node is down
        self.monitor_node("b")


class Sender(GenServer):
    async def init(self):
        self.send_after(0.02, "send")

    async def handle_info(self, message):
        self.node.cast_nowait("watcher@a", "record", self.node.incarnation)
        self.send_after(0.02, "send")


async def trouble(sim, kind):
    if kind == "cut":
        sim.cut("a", "b")
    elif kind == "partition":
        sim.partition({"a"}, {"b"})
        await trio.sleep(8)
        sim.heal()
    else:
        await sim.crash("b")
        await trio.sleep(sim.rng.choice([0.0, 1.0, 6.0]))
        await sim.restart("b")
    await trio.sleep(sim.rng.uniform(0.5, 3))


@pytest.mark.parametrize("seed", range(4))
def test_a_down_message_separates_two_incarnations_of_a_node(seed):
    received, all_incarnations = [], []

    async def main(sim):
        a = await sim.start("a", actors={"watcher": lambda: Watcher(received)})
        b = await sim.start("b", actors={"sender": Sender}, seeds=[a.address])
        await sim.converged()
        await a.call("watcher", "begin")
        for _ in range(8):
            all_incarnations.append(b.incarnation)
            await trouble(sim, sim.rng.choice(["cut", "partition", "restart"]))
            b = sim.nodes["b"]
        all_incarnations.append(b.incarnation)
        await trio.sleep(10)

    simulate(main, seed=seed)
    incarnations = [one for one in received if isinstance(one, int)]
    assert incarnations == sorted(incarnations)
    assert set(incarnations) >= set(all_incarnations[-1:])
    for before, after in pairwise(received):
        assert (
            not isinstance(before, int)
            or not isinstance(after, int)
            or (before == after)
        )
    restarts = len(set(all_incarnations)) - 1
    downs = [one.reason for one in received if isinstance(one, Down)]
    assert downs.count("restarted") <= restarts
    if restarts:
        assert downs
