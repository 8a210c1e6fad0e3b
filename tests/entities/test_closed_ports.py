"""A closed port shows a killed host of durable entities at once, and no live one.

The law: calls to a killed host's keys go on within a second. No process is declared dead
for a restart, a start, a full backlog, or a port that refuses only one of several members.
"""

from __future__ import annotations

from itertools import permutations

import pytest
import trio

from clusterkit import Config, DurableEntity, call, create_client
from clusterkit.net.transport import PortClosed
from clusterkit.testing import simulated
from clusterkit.testing.host import MemoryTransport
from clusterkit.testing.stream import MemoryListener
from tests.marks import FULL
from tests.sim.partial_mesh import DOZEN, PARTIAL
from tests.waiting import until

KIND = "closed_ports_tally"


class Tally(DurableEntity[int], kind=KIND):
    @call
    async def add(self) -> int:
        self.state += 1
        return self.state


class Cluster:
    """Hosts, a client, and ports that refuse some hosts or have a full backlog."""

    def __init__(self, sim, monkeypatch):
        self.sim, self.rng = sim, sim.rng
        self.refused, self.full, self.killed = set(), set(), set()
        self.options = {"entities": [Tally], "store": "db", "disk": True}
        self.counts = {}
        connect = MemoryTransport._try_to_connect

        async def try_to_connect(host, address):
            if (host.name, address.host) in self.refused:
                await trio.sleep(0.001)
                raise PortClosed(f"{address} refused the connection")
            return await connect(host, address)

        is_full = property(lambda listener: listener._transport.name in self.full)
        monkeypatch.setattr(MemoryTransport, "_try_to_connect", try_to_connect)
        monkeypatch.setattr(MemoryListener, "full", is_full)

    async def start(self, count, **options):
        self.options |= options
        for _ in range(count):
            await self.join()
        await self.settle()
        nodes = [node.address for node in self.sim.nodes.values()]
        platform = self.sim.platform("web")
        return create_client("web", nodes=nodes, cookie="simulated", platform=platform)

    async def join(self, _=None):
        seeds = [node.address for node in self.sim.nodes.values()][:1]
        await self.sim.start(f"h{len(self.sim.nodes)}", seeds=seeds, **self.options)

    async def settle(self):
        """End the faults, wait for calm, and check that only killed processes were dead."""
        self.refused.clear()
        self.full.clear()
        await self.sim.converged()
        await trio.sleep(self.rng.uniform(4, 5))
        assert self.deaths() <= self.killed

    def deaths(self):
        return {
            (name, row["incarnation"])
            for node in self.sim.nodes.values()
            for name in self.sim.nodes
            for row in node.members.observations(name)
            if row["what"] == "dead"
        }

    def others(self, name):
        return [other for other in self.sim.nodes if other != name]

    async def kill(self, name):
        [own] = (m for m in self.sim.nodes[name].members.all() if m.id == name)
        self.killed.add((name, own.incarnation))
        await self.sim.crash(name)

    async def pause_at_kill(self, caller, name):
        """Kill a host; return the seconds until one of its keys answers."""
        keys = (k for k in range(999) if caller.owner(k, kind=KIND).id == name)
        key = next(keys)
        await self.add(caller, key)
        await self.kill(name)
        began = self.sim.now
        await self.add(caller, key)
        return self.sim.now - began

    async def add(self, caller, key):
        self.counts[key] = self.counts.get(key, 0) + 1
        assert await caller.entity(Tally, key).call(Tally.add) == self.counts[key]

    async def come_back(self, name):
        await trio.sleep(self.rng.choice([0, 0.05, 0.3, 3]) * self.rng.random())
        port = self.rng.choice([None, None, self.rng.randrange(8000, 9000)])
        await self.sim.restart(name, port=port)

    async def orderly_restart(self, name):
        await self.sim.stop(name)
        await self.come_back(name)

    async def quick_restart(self, name):
        await self.kill(name)
        await self.come_back(name)

    async def closed_for_one(self, name):
        other = self.rng.choice(self.others(name))
        self.refused.update(permutations((name, other)))
        self.sim.network.cut(other, name)
        await trio.sleep(self.rng.uniform(0, 4))

    async def closed_for_one_and_stalled(self, name):
        """The helpers get no answer in time, as from an overloaded host."""
        self.sim.pause(name)
        other = self.rng.choice(self.others(name))
        self.refused.add((other, name))
        self.sim.network.cut(other, name)
        await trio.sleep(self.rng.uniform(0.8, 1.2))
        self.sim.resume(name)

    async def full_backlog(self, name):
        self.sim.pause(name)
        self.full.add(name)
        for other in self.others(name):
            self.sim.network.cut(other, name)
        await trio.sleep(self.rng.uniform(0.8, 1.2))
        self.sim.resume(name)

    async def closed_for_new_connections(self, name):
        self.refused.update((other, name) for other in self.others(name))
        await trio.sleep(self.rng.uniform(0, 4))


@simulated(seeds=range(3 if FULL else 2))
async def test_a_killed_host_is_dead_within_a_second_and_no_live_one(sim, monkeypatch):
    cluster, rng = Cluster(sim, monkeypatch), sim.rng
    sim.network.everywhere(delay=rng.choice([0, 0.001, 0.005]), spread=0.001)
    config = Config(full_mesh=rng.choice([2, 32]))
    harmless = [
        *(cluster.join, cluster.orderly_restart, cluster.quick_restart),
        *(cluster.closed_for_one, cluster.closed_for_one_and_stalled),
        *(cluster.full_backlog, cluster.closed_for_new_connections),
    ]
    async with await cluster.start(rng.choice([3, 3, 4, 9]), config=config) as client:
        for event in rng.sample(harmless, 5):
            await event(rng.choice(list(sim.nodes)))
            await cluster.settle()
        name = rng.choice(list(sim.nodes))
        caller = rng.choice([client, sim.nodes[rng.choice(cluster.others(name))]])
        assert await cluster.pause_at_kill(caller, name) < 1
        await cluster.come_back(name)
        await cluster.settle()


@simulated(seeds=[17, *range(3 if FULL else 1)])  # in 17 both hosts dial at once
async def test_of_two_hosts_one_outlasts_a_closed_port_but_not_a_kill(sim, monkeypatch):
    cluster = Cluster(sim, monkeypatch)
    async with await cluster.start(2) as client:
        cluster.refused.update(permutations(sim.nodes))
        sim.network.cut("h0", "h1")
        await trio.sleep(0.74)
        await cluster.settle()
        for event in (cluster.orderly_restart, cluster.quick_restart):
            await event(sim.rng.choice(list(sim.nodes)))
            await cluster.settle()
        assert await cluster.pause_at_kill(client, sim.rng.choice(list(sim.nodes))) < 1


@pytest.mark.parametrize("raised", ["down_after", "dead_after", "probe_timeout"])
@pytest.mark.parametrize("hosts", [3, 2])
@simulated(seeds=[0])
async def test_with_a_raised_timeout_a_host_outlasts_its_sidecar(
    sim, monkeypatch, hosts, raised
):
    cluster = Cluster(sim, monkeypatch)
    async with await cluster.start(hosts, config=Config(**{raised: 5})) as client:
        for other in cluster.others("h1"):
            cluster.refused.update(permutations(("h1", other)))
            sim.network.cut("h1", other)
        await trio.sleep(1.5)
        await cluster.settle()
        assert await cluster.pause_at_kill(client, "h1") < 15


@simulated(seeds=[1])
async def test_a_large_ring_finds_a_killed_host_at_once_just_after_a_heal(sim):
    """The members doubt each other's verdicts then, unless they see the closed port."""
    options = {"entities": [Tally], "store": "db", "config": PARTIAL, "rfactor": 8}
    sim.network.everywhere(delay=0.001)
    *hosts, last = [await sim.start(name, **options) for name in DOZEN]
    await last.gossip.minsert([host.address for host in hosts])
    await trio.sleep(10)
    sim.partition(set(DOZEN[:6]), set(DOZEN[6:]))
    await trio.sleep(6)
    sim.heal()
    await trio.sleep(2)
    await sim.crash(last.name)
    await until(lambda: {h.members.state(last.name) for h in hosts} == {"dead"}, 1)
