"""A node that has just started reaches its seeds and the receivers of its channels."""

import pytest
import trio

from clusterkit import Config, GenServer
from clusterkit.testing import simulate
from tests.sim.rings import Collector, Listed, at, form, until


async def listening(sim, names, **options):
    """Start a ring whose members have joined `news`; return what they hear."""
    heard = []
    nodes = await form(sim, names, **options)
    for node in nodes:
        node.channels.join("news", lambda m, name=node.name: heard.append(name))
    await until(
        lambda: all(len(n.channels.members("news")) == len(names) for n in nodes)
    )
    return heard


@pytest.mark.parametrize(
    "options",
    [
        {"seeds": [at("a")]},
        {"seeds": [at("gone"), at("b")]},
        {"discover": Listed(at("c"))},
        {"seeds": [at("a")], "config": Config(full_mesh=2)},
    ],
    ids=["seed", "one seed is gone", "discovery", "large ring"],
)
def test_the_first_message_reaches_every_member_that_has_joined(sim_seed, options):
    async def main(sim):
        heard = await listening(sim, "abcde", config=options.get("config"))
        node = await sim.start("web", **options)
        assert await node.channels.send("news", 1) == 5
        await until(lambda: sorted(heard) == [*"abcde"])

    simulate(main, seed=sim_seed)


def test_so_does_the_first_after_a_restart_with_a_state_file(sim_seed):
    async def main(sim):
        await listening(sim, "ab")
        await sim.start("web", seeds=[at("a")], disk=True)
        await sim.converged()
        node = await sim.restart("web")
        assert await node.channels.send("news", 1) == 2

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("fault", ["crash", "pause"])
def test_only_the_first_message_waits_for_a_seed_that_is_away(sim_seed, fault):
    async def main(sim):
        await sim.start("a")
        if fault == "crash":
            await sim.crash("a", silent=True)
        else:
            sim.pause("a")
        node = await sim.start("web", seeds=[at("a")])
        with trio.fail_after(Config().down_after + 0.01):
            assert await node.channels.send("news", 1) == 0
        with trio.fail_after(0.001):
            await node.channels.send("news", 2)

    simulate(main, seed=sim_seed)


def test_a_seed_is_called_by_name_from_the_start(sim_seed):
    class Early(GenServer):
        async def init(self):
            await self.node.cast("items@a", "add", "init")
            assert await self.node.call("items@a", "all") == ["init"]
            await self.node.channels.send("news", "does not wait for the start")

    async def main(sim):
        await sim.start("a", actors={"items": Collector})
        await sim.start("b", seeds=[at("a")], actors={"early": Early})
        node = await sim.start("c", seeds=[at("a")])
        assert await node.call("items@a", "all") == ["init"]
        await sim.converged()
        assert len(node.ring.nodes()) == 3

    simulate(main, seed=sim_seed)
