"""Links come up over any distance, and only those that are needed."""

from __future__ import annotations

import pytest
import trio

from clusterkit.testing.host import MemoryTransport
from clusterkit.testing.sim import simulate
from tests.sim.rings import at, form, links, members, until

from .directory import united

DELAYS = pytest.mark.parametrize("delay", [0.05, 0.1, 0.2, 0.35])


@DELAYS
def test_nodes_meet_over_any_distance(sim_seed, delay):
    async def main(sim):
        sim.network.everywhere(delay=delay, spread=delay / 10)
        for name in "abc":
            await sim.start(name, seeds=[at("a")], disk=True)
        await united(sim, "abc", seconds=30)
        await sim.restart("b")
        await united(sim, "abc", seconds=30)
        await trio.sleep(60)
        await united(sim, "abc", seconds=0.1)

    simulate(main, seed=sim_seed)


def test_distant_nodes_find_each_other_in_any_way(sim_seed, directory):
    async def main(sim):
        sim.network.everywhere(delay=0.35, spread=0.03)
        await directory.start(sim, "abc", seconds=60)

    simulate(main, seed=sim_seed)


@DELAYS
def test_a_distant_node_is_met_by_a_command(sim_seed, delay):
    async def main(sim):
        sim.network.everywhere(delay=delay, spread=delay / 10)
        a, b = await sim.start("a"), await sim.start("b")
        # A partial write of the welcome ends a handshake, and a second one takes time.
        await b.meet(a.address, timeout=5 + 20 * delay)
        assert members(b) == "ab"

    simulate(main, seed=sim_seed)


@pytest.fixture
def dials(monkeypatch):
    """Collect who dials which address."""
    connect, made = MemoryTransport.connect, []

    async def noted(self, address):
        made.append((self.name, address.host))
        return await connect(self, address)

    monkeypatch.setattr(MemoryTransport, "connect", noted)
    return made


@pytest.mark.parametrize("end", ["shut_down", "leave"])
def test_workers_that_leave_together_are_not_dialled_any_more(sim_seed, dials, end):
    async def main(sim):
        a, b = await form(sim, "ab")
        workers = [await sim.start(f"w{number}") for number in range(32)]
        await a.gossip.minsert(worker.info for worker in workers)
        await until(lambda: {len(n.ring.nodes()) for n in (a, b, *workers)} == {34})
        await trio.sleep(3)
        async with trio.open_nursery() as nursery:
            for node in workers:
                nursery.start_soon(
                    node.gossip.leave if end == "leave" else node.shutdown
                )
        await until(lambda: members(a) == members(b) == "ab")
        await trio.sleep(10)
        dials.clear()
        await trio.sleep(90)
        assert not dials
        assert (links(a), links(b)) == ("b", "a")

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("who", ["a", "b"])
@pytest.mark.parametrize("pause", [0.01, 0.03, 0.06])
def test_a_node_that_connects_during_a_disconnect_stays_connected(sim_seed, who, pause):
    async def main(sim):
        a, b = await sim.start("a"), await sim.start("b")
        sim.delay("a", "b", 0.05)
        await a.kernel.connect(b.address)
        dialler, other = (a, b) if who == "a" else (b, a)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.kernel.disconnect, "b")
            await trio.sleep(pause)
            await dialler.kernel.connect(other.address)
        await trio.sleep(10)
        assert (links(a), links(b)) == ("b", "a")

    simulate(main, seed=sim_seed)
