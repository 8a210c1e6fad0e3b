"""Random schedules: no accepted cast is lost, or it is counted if a node shuts down.

Nodes and a client cast to slow actors and entities with small mailboxes on small hosts.
Meanwhile connections break, the store goes away, and hosts go offline and return.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress

import pytest
import trio

from clusterkit import Config, Entity, GenServer, cast, create_client
from clusterkit.errors import MailboxFull, NodeDown, NodeUnknown, OutboxFull
from clusterkit.testing import simulate
from tests.promises import OVERTIME, STRICT
from tests.sim.promised import DELIVERED, MOVED, REPORTED
from tests.waiting import until

STORE = "postgresql://db/app"
HOSTS, SENDERS = ("g", "h"), ("a", "b")
CASTS = 150
"""Of each sender."""


class World:
    """One schedule, and what became of its casts."""

    def __init__(self, sim):
        self.sim, self.rng = sim, sim.rng
        self.accepted, self.handled = defaultdict(list), defaultdict(list)
        self.has_moves = self.rng.random() < 0.5
        self.nodes = {}
        self.config = Config(
            window_records=self.rng.choice((4, 32, 4096)),
            mailbox_bytes=self.rng.choice((100, 8_000_000)),
            max_entities=self.rng.choice((1, 3, 1000)),
            mailbox_policy=self.rng.choice(("wait", "wait", "raise")),
            assembly_bytes=100_000,
        )

    def classes(self):
        rng, handled, slowness = self.rng, self.handled, self.rng.choice((0.1, 0.5))

        finished = self.finished = []

        async def put(self, line, number, data):
            handled[tuple(line)].append(number)
            await trio.sleep(rng.random() * slowness)
            finished.append(number)

        self.is_concurrent = rng.random() < 0.25
        handler = cast(concurrent=self.is_concurrent)(put)
        body = {"mailbox": rng.choice((1, 2, 50)), "put": handler}
        stored = {"dump": lambda _: 0, "load": lambda *_: None}
        return type("Slow", (GenServer,), body), type("Key", (Entity,), body | stored)

    async def start(self):
        slow, key = self.classes()
        options = {"actors": {"slow": slow}, "entities": {"key": key}, "store": STORE}
        for name in (*HOSTS, *SENDERS):
            seeds = [node.address for node in self.nodes.values()][:1]
            self.nodes[name] = await self.sim.start(
                name,
                seeds=seeds,
                config=self.config,
                **options if name in HOSTS else {},
            )
        await trio.sleep(3)

    async def send(self, name, sender):
        rng = self.rng
        targets = [f"slow@{host}" for host in HOSTS] + [f"key/{n}" for n in range(6)]
        target = targets[0]
        for number in range(CASTS):
            if rng.random() < 0.1:
                target = rng.choice(targets)
                await trio.sleep(rng.random() * 0.5)
            data = bytes(150_000 if rng.random() < 0.02 else rng.randrange(50))
            with suppress(MailboxFull, OutboxFull, NodeDown, NodeUnknown):
                await sender.cast(target, "put", [name, target], number, data)
                self.accepted[name, target].append(number)

    async def disturb(self):
        sim, rng = self.sim, self.rng
        for _ in range(8):
            await trio.sleep(rng.random())
            a, b = rng.choice((*SENDERS, "g")), "h"
            fault = rng.choice(("cut", "wall", "store", "move"))
            if fault == "store":
                sim.store(STORE).down(silent=rng.random() < 0.5)
                await trio.sleep(rng.random() * 8)
                sim.store(STORE).up()
            elif fault == "move" and self.has_moves:
                self.nodes[b].set_online(False)
                await trio.sleep(rng.random() * 2)
                self.nodes[b].set_online(True)
            else:
                sim.network.wall(a, b, up=fault == "wall")
                sim.cut(a, b)
                await trio.sleep(rng.random() * 0.7)
                sim.network.wall(a, b, up=False)

    async def play(self, *, ends):
        """Cast under faults; if it `ends`, shut the hosts down meanwhile."""
        await self.start()
        options = {"cookie": "simulated", "platform": self.sim.platform("web")}
        seed = [self.nodes["g"].address]
        async with create_client(
            "web", nodes=seed, config=self.config, **options
        ) as web:
            self.nodes["web"] = web
            async with trio.open_nursery() as nursery:
                for name in (*SENDERS, "web"):
                    nursery.start_soon(self.send, name, self.nodes[name])
                if ends:
                    await trio.sleep(self.rng.random() * 5)
                    for host in self.rng.sample(HOSTS, 2):
                        await self.nodes[host].shutdown(timeout=self.rng.random())
                        await self.sim.stop(host)
                    nursery.cancel_scope.cancel()
                else:
                    await self.disturb()

    def undelivered(self):
        return sum(n._runtime.inbound.undelivered.total() for n in self.nodes.values())

    def dropped(self):
        counts = (node._runtime.drop_counts.dropped for node in self.nodes.values())
        reasons = ("actor_ended", "no_actor", "mailbox_full")
        return sum(each[reason] for each in counts for reason in reasons)

    def check_order(self):
        for line, numbers in self.handled.items():
            assert len(set(numbers)) == len(numbers), line
            assert set(numbers) <= set(self.accepted[line]), line
            if not self.is_concurrent and ("@" in line[1] or not self.has_moves):
                assert numbers == sorted(numbers), line


def total(numbers):
    return sum(map(len, numbers.values()))


SCHEDULES = range(6)


@pytest.mark.parametrize("number", SCHEDULES)
def test_no_accepted_cast_is_lost_while_all_processes_live(number, sim_seed):
    async def main(sim):
        world = World(sim)
        await world.play(ends=False)
        with DELIVERED, MOVED:
            await until(
                lambda: total(world.handled) == total(world.accepted), 300 + OVERTIME
            )
            world.check_order()
            assert world.undelivered() == world.dropped() == 0

    simulate(main, seed=100 * sim_seed + number)


@pytest.mark.parametrize("number", SCHEDULES)
def test_each_cast_is_handled_dropped_or_undelivered(number, sim_seed):
    async def main(sim):
        world = World(sim)
        world.has_moves = True
        await world.play(ends=True)
        for name in SENDERS:
            await sim.stop(name)
        with DELIVERED:
            world.check_order()
        unseen = total(world.accepted) - len(world.finished) - world.dropped()
        with REPORTED:
            assert unseen <= world.undelivered()  # those may have arrived
        if STRICT:
            assert unseen >= 0

    simulate(main, seed=100 * sim_seed + number)


def test_a_node_out_of_time_reports_the_casts_that_it_has_not_returned_to_a_client():
    test_each_cast_is_handled_dropped_or_undelivered(3, 84004)
