"""An actor that is given up takes its offers and its node's candidacy along."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from clusterkit import GenServer, Supervisor, call
from clusterkit.errors import ClusterError
from clusterkit.testing import simulated
from tests.sim.rings import form, until

once = simulated(seeds=[0])


class Frail(GenServer):
    @call
    def crash(self):
        raise ValueError("broken")

    @call
    def offer(self, name):
        self.node.services.advertise(name)

    @call
    async def let_offer(self, actor, name):
        await self.node.call(actor, "offer", name)


class Worker(Frail):
    def init(self):
        self.node.services.advertise("work")
        self.node.masters.stand()


class Boss(Supervisor):
    async def init(self):
        await self.start_child("worker", Worker)
        await self.start_child("frail", Frail)


async def crash_until_gone(node, actor, root):
    while node._runtime.registry.get(root):
        with suppress(ClusterError):
            await node.call(actor, "crash")
        await trio.sleep(0.01)


@pytest.mark.parametrize(
    ("root", "cls", "crashing"),
    [("worker", Worker, "worker"), ("boss", Boss, "worker"), ("boss", Boss, "frail")],
)
@once
async def test_a_node_stops_providing_and_standing(sim, root, cls, crashing):
    a, b = await form(sim, "ab")
    await a.start(root, cls)
    a.services.advertise("own")
    a.services.update("work", 1)
    await until(lambda: b.masters.all() and len(b.services.names()) == 2)
    await crash_until_gone(a, crashing, root)
    await until(lambda: not b.masters.all() and b.services.names() == ("own",))


@once
async def test_a_restart_a_stop_and_the_end_of_others_change_nothing(sim):
    a = await sim.start("a", actors={"worker": Worker, "frail": Frail})
    await a.call("frail", "let_offer", "worker", "more")
    await until(lambda: a.masters.is_master)
    epoch = a.masters.epoch
    await crash_until_gone(a, "frail", "frail")
    with suppress(ClusterError):
        await a.call("worker", "crash")
    await a.call("worker", "offer", "work")
    await a.stop("worker")
    assert (a.services.names(), a.masters.epoch) == (("more", "work"), epoch)


@once
async def test_an_offer_belongs_to_the_code_that_has_made_it_last(sim):
    a, b = await form(sim, "ab")
    await a.start("worker", type("Once", (Worker,), {"restart": "temporary"}))
    await b.call("worker@a", "offer", "more")
    a.services.advertise("work")
    a.masters.stand()
    await crash_until_gone(a, "worker", "worker")
    assert a.services.names() == ("work",)
    await until(lambda: a.masters.is_master)
