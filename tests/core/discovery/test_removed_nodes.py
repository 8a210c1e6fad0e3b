"""A removal ends one run of a node; the next one comes back by any source."""

from __future__ import annotations

from itertools import product

import pytest
import trio

from clusterkit import Config, GenServer, call
from clusterkit.testing.sim import simulate
from tests.promises import Promise
from tests.sim.rings import form, members, until

from .directory import KINDS, alone, united


class Slow(GenServer):
    @call(concurrent=True)
    async def wait(self, seconds):
        await trio.sleep(seconds)


BY = pytest.mark.parametrize("disk", [True, False], ids=["file", "no_file"])


@BY
def test_a_node_removed_while_it_was_down_comes_back(sim_seed, directory, disk):
    async def main(sim):
        a, _, _ = await directory.start(sim, "abc", disk=disk)
        await sim.crash("c")
        await a.gossip.remove("c")
        await until(lambda: members(sim.nodes["b"]) == "ab")
        await sim.restart("c")
        await united(sim, "abc")

    simulate(main, seed=sim_seed)


@Promise("ring-change-holds")
@BY
def test_a_removed_node_stays_alone_until_it_is_restarted(sim_seed, directory, disk):
    async def main(sim):
        a, _, c = await directory.start(sim, "abc", disk=disk)
        await trio.sleep(10)
        await a.gossip.remove("c")
        await until(lambda: members(c) == "c")
        await alone(sim, "c", "ab")
        await sim.restart("c")
        await united(sim, "abc")

    simulate(main, seed=sim_seed)


@BY
def test_a_node_removed_while_it_was_cut_off_stays_alone_until_it_is_restarted(
    sim_seed, directory, disk
):
    async def main(sim):
        a, _, c = await directory.start(sim, "abc", disk=disk)
        await trio.sleep(10)
        sim.partition("c")
        await a.gossip.remove("c")
        await trio.sleep(30)
        sim.heal()
        await until(lambda: members(c) == "c", 60)
        await alone(sim, "c", "ab")
        await sim.restart("c")
        await united(sim, "abc")

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("command", ["leave", "remove"])
def test_a_call_that_keeps_a_link_open_does_not_bring_a_node_back(
    sim_seed, directory, command
):
    async def main(sim):
        a, b, c = await directory.start(sim, "abc", actors={"slow": Slow})
        await trio.sleep(10)
        async with trio.open_nursery() as nursery:
            slow = a.ref(Slow, "slow", at="c").within(60)
            nursery.start_soon(slow.call, Slow.wait, 8.0)
            await trio.sleep(0.1)
            await (c.gossip.leave() if command == "leave" else a.gossip.remove("c"))
            await until(lambda: [members(n) for n in (a, b, c)] == ["ab", "ab", "c"])
            await alone(sim, "c", "ab", 20.0)

    simulate(main, seed=sim_seed)


def test_an_operator_can_meet_a_node_that_has_just_left(sim_seed):
    async def main(sim):
        a, b, _ = await form(sim, "abc", actors={"slow": Slow})
        async with trio.open_nursery() as nursery:
            slow = a.ref(Slow, "slow", at="b").within(60)
            nursery.start_soon(slow.call, Slow.wait, 8.0)
            await trio.sleep(0.1)
            await b.gossip.leave()
            await a.meet(b.address)
            await united(sim, "abc")

    simulate(main, seed=sim_seed)


def test_a_removed_node_without_a_source_stays_alone(sim_seed):
    async def main(sim):
        a, *_ = await form(sim, "abc", disk=True)
        await sim.crash("c")
        await a.gossip.remove("c")
        await trio.sleep(10)
        c = await sim.restart("c")
        await until(lambda: members(c) == "c")
        await alone(sim, "c", "ab")
        await sim.restart("c")
        await alone(sim, "c", "ab")

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize(
    ("directory", "command"),
    [
        *product(KINDS, ["meet", "join", "insert"]),
        ("dns", "join"),
        ("master_list", "insert"),
    ],
    indirect=["directory"],
)
def test_a_removed_node_comes_back_by_a_command(sim_seed, directory, command):
    async def main(sim):
        a, _, c = await directory.start(sim, "abc")
        await trio.sleep(10)
        await a.gossip.remove("c")
        await until(lambda: members(c) == "c")
        if command == "meet":
            await c.meet(a.address)
        elif command == "insert":
            await a.gossip.insert(c.info)
        else:
            await c.gossip.leave()
            await c.gossip.join("ring")
        await united(sim, "abc")

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("restarts", [False, True], ids=["runs", "restarts"])
def test_a_member_removed_by_remove_after_comes_back(sim_seed, restarts):
    async def main(sim):
        config = Config(forget_after=20.0, remove_after=40.0)
        a, b, _ = await form(sim, "abc", config=config, disk=True)
        sim.partition("c")
        await until(lambda: members(a) == members(b) == "ab", 600)
        if restarts:
            await sim.restart("c")
        sim.heal()
        await united(sim, "abc")

    simulate(main, seed=sim_seed)


@Promise("ring-change-holds")
def test_a_node_that_left_stays_alone_until_it_is_restarted(sim_seed, directory):
    async def main(sim):
        _, _, c = await directory.start(sim, "abc")
        await c.gossip.leave()
        await until(lambda: members(sim.nodes["a"]) == "ab")
        await alone(sim, "c", "ab")
        await sim.restart("c")
        await united(sim, "abc")

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("end", ["stop", "crash"])
def test_a_seed_that_restarts_without_a_state_file_is_met_again(sim_seed, end):
    async def main(sim):
        a = await sim.start("a")
        for name in "bc":
            await sim.start(name, seeds=[a.address], disk=True)
        await united(sim, "abc")
        await trio.sleep(10)
        await getattr(sim, end)("a")
        await trio.sleep(30)
        await sim.restart("a")
        await united(sim, "abc")

    simulate(main, seed=sim_seed)
