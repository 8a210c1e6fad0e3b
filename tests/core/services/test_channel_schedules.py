"""Channels under random schedules: order, duplicates, and kept messages."""

from __future__ import annotations

import trio

from clusterkit.core.channel_pattern import matches
from clusterkit.testing import simulate
from tests.promises import Promise, overtime
from tests.sim.rings import form

NAMES = "abc"
CHANNELS = ("k.a", "k.b")
PATTERNS = (*CHANNELS, "k.*", "*")
STEPS = 50

ONCE_IN_ORDER = Promise("channel-at-most-once")
KEPT = Promise("channel-kept-message")


class World:
    """Three nodes that send and join, and what each handler must get.

    Attributes:
        kept: The value that each node keeps for a channel, by node and channel.
        logs: The messages of each joined pattern, by node and pattern.
        former: The messages of patterns that were left.
    """

    def __init__(self, sim, nodes):
        self.sim = sim
        self.nodes = {node.name: node for node in nodes}
        self.kept = {}
        self.logs = {}
        self.former = []

    def join(self, name, pattern):
        log = self.logs[name, pattern] = []

        async def handle(message):
            if self.sim.rng.random() < 0.1:
                await trio.sleep(self.sim.rng.random())
            log.append(message)
            if self.sim.rng.random() < 0.05:
                raise ValueError("ignored")

        self.nodes[name].channels.join(pattern, handle, kept=True)

    async def step(self, number):
        """Take a random step, then wait a little."""
        rng = self.sim.rng
        name, channel, pattern = map(rng.choice, (NAMES, CHANNELS, PATTERNS))
        channels, place = self.nodes[name].channels, (name, pattern)
        action = rng.choice(("keep", "keep", "send", "join", "join", "leave", "forget"))
        action = rng.choice(("crash", "split")) if rng.random() < 0.15 else action
        if action == "keep":
            await channels.send(channel, number, keep=True)
            self.kept[name, channel] = number
        elif action == "send":
            await channels.send(channel, number)
        elif action == "join" and place not in self.logs:
            self.join(name, pattern)
        elif action == "leave" and channels.leave(pattern):
            self.former.append(self.logs.pop(place))
        elif action == "forget":
            channels.forget_kept(channel)
            self.kept.pop((name, channel), None)
        elif action == "crash":
            await self.crash(name)
        elif action == "split":
            self.sim.partition({name}, set(NAMES) - {name})
            await trio.sleep(rng.random() * rng.choice((1, 20)))
            self.sim.heal()
        await trio.sleep(rng.random() * rng.choice((0.01, 0.4, 3)))

    async def crash(self, name):
        rng = self.sim.rng
        await self.sim.crash(name, silent=rng.random() < 0.5)
        await trio.sleep(rng.random() * rng.choice((0.1, 3, 12)))
        self.nodes[name] = await self.sim.restart(name)
        self.former += [
            self.logs.pop((name, p)) for p in PATTERNS if (name, p) in self.logs
        ]
        for channel in CHANNELS:
            self.kept.pop((name, channel), None)

    def check_order(self):
        for log in (*self.former, *self.logs.values()):
            got = [(message.node, message.value) for message in log]
            assert len(set(got)) == len(got), "a message arrived twice"
            for name in NAMES:
                sent = [m.value for m in log if m.node == name and not m.is_kept]
                assert sent == sorted(sent), "messages arrived out of order"

    def missing(self):
        """Return the kept messages that a handler has not got."""
        return [
            (name, pattern, value)
            for (name, pattern), log in self.logs.items()
            for (node, channel), value in self.kept.items()
            if matches(pattern, channel)
            and value not in [m.value for m in log if m.node == node]
        ]


def test_messages_are_ordered_and_unique_and_kept_ones_arrive(sim_seed):
    async def main(sim):
        world = World(sim, await form(sim, NAMES, disk=True, on_exit="stay"))
        for number in range(1, STEPS):
            await world.step(number)
        await trio.sleep(60)
        await overtime(lambda: not world.missing())
        with ONCE_IN_ORDER:
            world.check_order()
        with KEPT:
            assert not world.missing()

    simulate(main, seed=sim_seed)
