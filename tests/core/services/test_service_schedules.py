"""Services under random schedules: the providers found are those that exist."""

from __future__ import annotations

from collections import Counter

import trio

from clusterkit.events import (
    ServiceChanged,
    ServiceDown,
    ServicesNotReady,
    ServicesReady,
    ServiceUp,
)
from clusterkit.testing import simulate
from tests.promises import OVERTIME, Promise
from tests.sim.rings import form, listening, until

NAMES = "abcd"
OFFERED = ("cache", "db")
TURNS = (ServicesReady, ServicesNotReady)
STEPS = 40

PROVIDED = Promise("nodes-agree")
IN_ORDER = Promise("service-events-in-order")


class World:
    """Four nodes that offer services, all of which `a` needs, and what is true of them.

    Attributes:
        announced: The latest info of each provider, by service and node.
        set_up: The info with which each hook has last succeeded.
    """

    def __init__(self, sim, nodes):
        self.sim = sim
        self.nodes = {node.name: node for node in nodes}
        self.announced = {}
        self.set_up = {}
        self._running = Counter()
        self._hooks = Counter()

    def add_hook(self, name):
        """Add a hook that takes some time, and sometimes fails."""
        number = self._hooks[name]
        self._hooks[name] += 1

        async def hook(service):
            place = service.name, service.node
            self._running[place] += 1
            assert self._running[place] == 1, "two hooks at once for one provider"
            try:
                await trio.sleep(0.6 * self.sim.rng.random())
                if self.sim.rng.random() < 0.25:
                    raise ValueError("try again")
                self.set_up[(*place, number)] = service.info
            finally:
                self._running[place] -= 1

        self.nodes["a"].services.setup(name, hook)

    async def step(self, number):
        """Take a random step, then wait a little."""
        rng = self.sim.rng
        name, service = rng.choice(NAMES), rng.choice(OFFERED)
        action = rng.choice(
            ("advertise", "advertise", "withdraw", "crash", "split", "hook")
        )
        if action == "advertise":
            self.nodes[name].services.advertise(service, number)
            self.announced[service, name] = number
        elif action == "withdraw":
            self.nodes[name].services.withdraw(service)
            self.announced.pop((service, name), None)
        elif action == "crash" and name != "a":
            await self.crash(name)
        elif action == "split":
            await self.split(set(rng.sample(NAMES, 2)))
        elif action == "hook" and self._hooks[service] < 3:
            self.add_hook(service)
        await trio.sleep(rng.random() * rng.choice((0.02, 0.5, 3)))

    async def crash(self, name):
        rng = self.sim.rng
        await self.sim.crash(name, silent=rng.random() < 0.5)
        await trio.sleep(rng.random() * rng.choice((0.1, 3, 15)))
        self.nodes[name] = await self.sim.restart(name)
        for service in OFFERED:
            self.announced.pop((service, name), None)

    async def split(self, some):
        self.sim.partition(some, set(NAMES) - some)
        await trio.sleep(self.sim.rng.random() * self.sim.rng.choice((1, 20)))
        self.sim.heal()

    def is_known(self):
        """Return whether `a` has the right providers, all of them set up."""
        services = self.nodes["a"].services
        known = {
            (name, one.node): one.info for name in OFFERED for one in services.all(name)
        }
        return known == self.announced and all(
            self.set_up.get((*place, number)) == info
            for place, info in known.items()
            for number in range(self._hooks[place[0]])
        )


def providers(received):
    """Return the providers according to the events; check the order of these."""
    found = {}
    for event in received:
        place = getattr(event, "name", None), getattr(event, "peer", None)
        if isinstance(event, ServiceUp | ServiceChanged):
            assert isinstance(event, ServiceChanged) == (place in found), event
            found[place] = event.info
        elif isinstance(event, ServiceDown):
            del found[place]
    return found


def test_random_schedules_end_with_the_right_providers(sim_seed):
    async def main(sim):
        world = World(sim, await form(sim, NAMES, disk=True, on_exit="stay"))
        services = world.nodes["a"].services
        kinds = (ServiceUp, ServiceChanged, ServiceDown, *TURNS)
        async with listening(world.nodes["a"], *kinds) as received:
            for name in OFFERED:
                world.add_hook(name)
            for number in range(STEPS):
                await world.step(number)
            with PROVIDED, IN_ORDER:
                await until(world.is_known, 200 + OVERTIME)
            await trio.sleep(1)
        turns = [type(event) for event in received if isinstance(event, TURNS)]
        with IN_ORDER:
            assert providers(received) == world.announced
            assert turns[0::2] == [ServicesReady] * len(turns[0::2])
            assert turns[1::2] == [ServicesNotReady] * len(turns[1::2])
            assert len(turns) % 2 == services.is_ready

    simulate(main, seed=sim_seed)
