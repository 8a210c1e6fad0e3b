"""Nodes that write, delete, restart and gossip in any order end up with equal keys.

Messages are delayed, repeated, lost and shortened to any length on the way.
"""

from __future__ import annotations

import os
from random import Random

import pytest

from clusterkit.core.bucket_hashes import BUCKETS, bucket_of
from clusterkit.core.replica import DELETED
from clusterkit.core.scuttlebutt import Scuttlebutt
from tests.marks import schedule_seeds
from tests.promises import OVERTIME, STRICT, Promise

SCHEDULES = int(os.environ.get("CLUSTERKIT_TEST_SCHEDULES", "300"))
ALL = frozenset(range(BUCKETS))
NODES = ["a", "b", "c", "d"]
KEYS = ["k0", "k1", "k2", "k3", "k4"]

IN_ORDER = Promise("node-changes-in-order")
COPIED = Promise("nodes-agree")


def cost(_):
    return 1


class World:
    """Four nodes, what each of them wrote, and the messages between them."""

    def __init__(self, seed):
        self.rng = Random(seed)
        self.incarnations = dict.fromkeys(NODES, 1)
        self.nodes = {name: Scuttlebutt(name, 1, cost) for name in NODES}
        # Every write in order, by node and incarnation.
        self.written = {(name, 1): [] for name in NODES}
        self.seen = {name: {} for name in NODES}
        self.wire = []

    def step(self):
        kind = self.rng.choice(
            ["write"] * 6
            + ["delete"] * 4
            + ["floor"] * 2
            + ["ask"] * 10
            + ["carry"] * 24
            + ["restart"] * (self.rng.random() < 0.5)
        )
        getattr(self, kind)(self.rng.choice(NODES))

    def write(self, name, value=None):
        key = self.rng.choice(KEYS)
        value = b"%d" % self.rng.randrange(1000) if value is None else value
        change = self.nodes[name].write(key, value)
        self.written[name, self.nodes[name].own.incarnation].append(change)

    def delete(self, name):
        self.write(name, DELETED)

    def floor(self, name):
        own = self.nodes[name].own
        self.nodes[name].raise_floor(self.rng.randint(own.floor, own.version))

    def restart(self, name):
        self.incarnations[name] += 1
        self.nodes[name] = Scuttlebutt(name, self.incarnations[name], cost)
        self.written[name, self.incarnations[name]] = []
        self.seen[name] = {}

    def ask(self, name):
        other = self.rng.choice([n for n in NODES if n != name])
        self.wire.append((other, "digest", (name, self.nodes[name].digest())))

    def carry(self, _):
        if not self.wire:
            return
        message = self.wire.pop(self.rng.randrange(len(self.wire)))
        if self.rng.random() < 0.15:
            return
        if self.rng.random() < 0.15:
            self.wire.append(message)
        self.deliver(*message, room=self.rng.randint(1, 6))

    def deliver(self, to, kind, content, room):
        node = self.nodes[to]
        if kind == "parts":
            self.take(to, content)
            return
        asker, digest = content
        self.wire.append((asker, "parts", node.delta(digest, ALL, room)))
        wants = node.wants(digest)
        if wants:
            buckets = {bucket_of(n) for n in wants}
            received = self.nodes[asker].delta(
                {**self.nodes[asker].digest(), **wants}, buckets, room
            )
            self.wire.append((to, "parts", received))

    def take(self, reader, parts):
        for name, key, value in self.nodes[reader].take(parts):
            self.seen[reader][name, key] = value
        if parts:
            self.check(reader)

    def check(self, reader):
        """Check that each copy has the last write of every key up to its version.

        A key may differ if the copy has not yet received a later write of it.
        """
        for name in NODES:
            replica = self.nodes[reader].replica(name)
            if name == reader or replica is None or replica.version < replica.floor:
                continue
            truth, later = {}, set()
            for change in self.written[name, replica.incarnation]:
                if change.version <= replica.version:
                    truth[change.key] = change
                else:
                    later.add(change.key)
            alive = {k: c for k, c in truth.items() if c.value is not DELETED}
            here = {change.key: change for change in replica}
            wrong = {key for key, _ in here.items() ^ alive.items()}
            with IN_ORDER:
                assert wrong <= later

    def settle(self):
        self.wire = []
        for _ in range(60 + int(OVERTIME)):
            for one in NODES:
                for other in NODES:
                    digest = self.nodes[one].digest()
                    self.take(one, self.nodes[other].delta(digest, ALL, 5))
            if len({node.hashes.hash for node in self.nodes.values()}) == 1:
                return
        raise AssertionError("the copies do not become equal")


@pytest.mark.timeout(120 + SCHEDULES // 10)
def test_all_nodes_get_the_keys_of_all(sim_seed):
    for seed in schedule_seeds(sim_seed, SCHEDULES):
        try:
            run_schedule(seed)
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise


def run_schedule(seed):
    world = World(seed)
    for _ in range(150):
        world.step()
    with COPIED:
        world.settle()
    for reader in NODES:
        for name in NODES:
            ours, truth = world.nodes[reader].replica(name), world.nodes[name].own
            if STRICT:
                assert ours.summary == truth.summary
                # No peer has lied, so no node had to continue above a false claim.
                assert truth.incarnation == world.incarnations[name]
                assert truth.version == len(world.written[name, truth.incarnation])
            with COPIED:
                assert list(ours) == list(truth)
            if reader != name:
                received = {
                    key: value
                    for (who, key), value in world.seen[reader].items()
                    if who == name and value is not DELETED
                }
                with COPIED:
                    assert received == {c.key: c.value for c in truth}
