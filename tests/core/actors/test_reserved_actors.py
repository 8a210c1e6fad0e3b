"""The actors of the node itself cannot be stopped or paused by the application."""

from __future__ import annotations

import pytest

from clusterkit import GenServer
from clusterkit.errors import ConfigError, NameTaken
from clusterkit.testing.sim import simulate
from tests.sim.rings import at, form, members, quiet


@pytest.mark.parametrize("name", ["ring", "_ring", "_node", "command"])
def test_reserved_actors_cannot_be_stopped_or_paused(name):
    async def main(sim):
        a, b = await form(sim, "ab")
        with pytest.raises(ConfigError, match=f"'{name}' belongs to the node itself"):
            await a.stop(name)
        with pytest.raises(ConfigError, match=f"'{name}' belongs to the node itself"):
            a.pause(name)
        await b.gossip.insert(at("x"))
        await quiet(sim)
        assert members(a) == "abx"

    simulate(main)


def test_the_name_of_a_former_ring_is_free_for_actors():
    async def main(sim):
        a = await sim.start("a")
        await a.gossip.leave()
        await a.start("ring", GenServer())
        a.pause("ring")
        a.resume("ring")
        await a.stop("ring")
        await a.gossip.join("ring")

    simulate(main)


def test_an_actor_may_have_the_name_of_its_ring():
    async def main(sim):
        a, b = await form(sim, "ab")
        await a.start("ring", GenServer())
        with pytest.raises(NameTaken):
            await a.start("ring", GenServer())
        await b.gossip.insert(at("x"))
        await quiet(sim)
        assert members(a) == "abx"
        await a.gossip.leave()
        assert "ring" in {actor.name for actor in a.statistics().actors}
        await a.stop("ring")

    simulate(main)
