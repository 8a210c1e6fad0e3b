"""Heartbeat counters under random partitions, while nodes end and restart.

`CLUSTERKIT_TEST_SCHEDULES` sets how many schedules there are. A failure prints its seed.
"""

from __future__ import annotations

import os
from itertools import combinations
from random import Random

import pytest

from clusterkit.core.heartbeats import Heartbeats
from clusterkit.httpcluster.peer_selection import PeerCandidate, select_peers
from tests.marks import schedule_seeds
from tests.promises import OVERTIME, STRICT, Promise

SCHEDULES = int(os.environ.get("CLUSTERKIT_TEST_SCHEDULES", "200"))


class World:
    """Nodes that exchange counters once per second.

    Attributes:
        given_up: Pairs of a node and one that has ended, since the first has found the
            second dead and gets no higher counters of it.
    """

    def __init__(self, seed):
        self.rng = Random(seed)
        self.now = 0.0
        self.names = [f"n{n}" for n in range(self.rng.choice([3, 4, 6, 10]))]
        self.nodes = {name: Heartbeats(name, 1, 1.0, 99) for name in self.names}
        self.due = {name: self.rng.random() for name in self.names}
        self.cut = set()
        self.given_up = set()

    def partition(self, parts):
        """Put each node into one of some parts at random."""
        part = {name: self.rng.randrange(parts) for name in self.names}
        pairs = combinations(self.names, 2)
        self.cut = {
            frozenset(pair) for pair in pairs if len({*map(part.get, pair)}) > 1
        }

    def end(self, name):
        del self.nodes[name]

    def restart(self, name, incarnation):
        self.nodes[name] = Heartbeats(name, incarnation, 1.0, 99)
        self.due[name] = max(self.due[name], self.now)
        self.given_up = {pair for pair in self.given_up if name not in pair}

    def run(self, seconds):
        until = self.now + seconds
        while True:
            name = min(self.nodes, key=self.due.__getitem__)
            if self.due[name] > until:
                self.now = until
                return
            self.now = self.due[name]
            self.due[name] += self.rng.uniform(0.9, 1.1)
            self.round(name)

    def round(self, name):
        """Let a node choose peers, and exchange counters with those it reaches."""
        node, now = self.nodes[name], self.now
        node.beat()
        node.judge(now)
        alive = [PeerCandidate(n, monitor=False) for n in node if node.is_alive(n)]
        absent = [n for n in self.names if n != name and not node.is_alive(n)]
        for peer in select_peers(alive, absent, self.rng, node.returning(now)):
            if peer in self.nodes and frozenset((name, peer)) not in self.cut:
                other = self.nodes[peer]
                other.merge(node.counters_for(peer), name, now)
                node.merge(other.counters_for(name), peer, now)
                self.check(peer)
        self.check(name)

    def check(self, name):
        """The manual does not rule out that an ended node seems alive again for a while."""
        if not STRICT or len(self.nodes) == len(self.names):
            return
        node = self.nodes[name]
        for ended in node:
            if ended in self.nodes:
                continue
            if node.is_alive(ended):
                assert (name, ended) not in self.given_up, f"{name} revived {ended}"
            elif ended not in node.returning(self.now):
                self.given_up.add((name, ended))

    def patience(self):
        """Return the seconds that phi still grants ended nodes; long gaps have raised it."""
        lives = [
            node.life(name)
            for node in self.nodes.values()
            for name in filter(node.is_alive, node)
            if name not in self.nodes
        ]
        ends = (life.arrivals.mean + 6 * life.arrivals.deviation for life in lives)
        return max(ends, default=0)

    def agrees(self):
        """Return whether all running nodes take each other for alive, and no others."""
        return all(
            {name, *filter(node.is_alive, node)} == set(self.nodes)
            for name, node in self.nodes.items()
        )


@pytest.mark.parametrize("part", range(4))
def test_a_node_that_has_ended_is_never_alive_again(sim_seed, part):
    for seed in schedule_seeds(sim_seed, SCHEDULES)[part::4]:
        world = World(seed)
        rng = world.rng
        world.run(20)
        for incarnation in range(2, 8):
            world.partition(rng.choice([1, 2, 2, 3]))
            world.run(rng.choice([rng.uniform(0, 5), rng.uniform(5, 40)]))
            running = [*world.nodes]
            ended = [name for name in world.names if name not in running]
            if ended and rng.random() < 0.3:
                world.restart(rng.choice(ended), incarnation)
            elif len(running) > 2:
                world.end(rng.choice(running))
        world.partition(1)
        world.run(60)
        world.run(world.patience())
        if not world.agrees():
            world.run(OVERTIME)
        with Promise("nodes-agree"):
            assert world.agrees(), seed
