"""The simulator's hosts can move, hang, and have a clock that is wrong."""

from __future__ import annotations

import pytest
import trio

from clusterkit import GenServer
from clusterkit.errors import ConfigError, NameTaken
from clusterkit.names import Address
from clusterkit.testing.sim import PORT, simulate
from tests.promises import Promise

from .rings import at, form, links, until


def test_a_node_can_be_restarted_at_another_address(sim_seed):
    async def main(sim):
        a, _ = await form(sim, "ab")
        b = await sim.restart("b", address="new")
        assert b.address == f"b@new:{PORT}"
        assert sim.nodes["b"] is b
        await b.meet(a.address)
        assert a.kernel.address_of("b") == Address("new", PORT)

    simulate(main, seed=sim_seed)


def test_a_paused_node_is_silent_until_it_is_resumed(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        sim.pause("b")
        await until(lambda: a.members.state("b") == "dead", 60)
        assert links(a) == ""
        sim.resume("b")
        await until(lambda: links(a) == "b" and links(b) == "a", 60)
        assert a.members.state("b") == "alive"

    simulate(main, seed=sim_seed)


@Promise("simulator-repeats-seed")
def test_a_paused_node_can_be_killed(sim_seed):
    async def main(sim):
        await form(sim, "ab")
        sim.pause("b")
        await trio.sleep(1)
        await sim.crash("b")
        assert [*sim.nodes] == ["a"]
        with pytest.raises(ConfigError, match="no node runs"):
            sim.resume("b")
        with pytest.raises(ConfigError, match=r"not a NodeInfo; .* pass its \.host"):
            await sim.crash(sim.nodes["a"].owner("k"))

    simulate(main, seed=sim_seed)


@Promise("simulator-repeats-seed")
@pytest.mark.parametrize("moment", ["idle", "handler", "terminate"])
def test_a_crash_lets_no_work_of_its_node_go_on(moment):
    story = []

    class Worker(GenServer):
        async def handle_info(self, message):
            await self.work("handler")

        async def terminate(self, reason):
            await self.work("terminate")

        def init(self):
            if moment == "handler":
                self.send_after(0, "begin")

        async def work(self, what):
            story.append(what)
            await trio.sleep(1)
            story.append("done")

    async def main(sim):
        await sim.start("a", actors={"worker": Worker})
        async with trio.open_nursery() as nursery:
            if moment == "terminate":
                nursery.start_soon(sim.stop, "a")
            await trio.sleep(0.5)
            before = sim.now
            await sim.crash("a")
            assert sim.now == before
        await trio.sleep(5)
        assert "a" not in sim.nodes

    simulate(main)
    assert story == ([] if moment == "idle" else [moment])


def test_each_host_has_a_clock_of_its_own(sim_seed):
    async def main(sim):
        sim.set_clock("b", -3600.0)
        clocks = [sim.platform(host).wall_clock() for host in "ab"]
        assert clocks == [sim.wall(), sim.wall() - 3600.0]
        a, b = [await sim.start(name) for name in "ab"]
        assert 3_590_000 < a.kernel.me.incarnation - b.kernel.me.incarnation < 3_610_000

    simulate(main, seed=sim_seed)


def test_a_simulation_continues_without_a_node_that_may_end(sim_seed):
    async def main(sim):
        await sim.start("a")
        await sim.start("b", seeds=[at("a")])
        await sim.converged()
        second = {"host": "other", "seeds": [at("b")], "may_end_with": NameTaken}
        await sim.start("a", **second)
        await until(lambda: [*sim.nodes] == ["a", "b"])

    simulate(main, seed=sim_seed)
