"""Nodes that restart at other addresses find each other again."""

from __future__ import annotations

import logging

import pytest
import trio

from clusterkit.names import NodeInfo
from clusterkit.testing.sim import PORT, simulate
from tests.sim.rings import Listed, form

from .directory import move, united

PAUSES = pytest.mark.parametrize("pause", [0.0, 20.0], ids=["together", "in_turn"])


def test_nodes_that_all_move_find_each_other_through_a_source(sim_seed, directory):
    async def main(sim):
        await directory.start(sim, "abc", disk=True)
        await move(sim, {"a": "x", "b": "y", "c": "z"}, directory)
        await united(sim, "abc")

    simulate(main, seed=sim_seed)


def test_two_nodes_that_move_find_each_other_if_the_third_is_gone(sim_seed, directory):
    async def main(sim):
        await directory.start(sim, "abc", disk=True)
        await sim.crash("c", silent=True)
        await move(sim, {"a": "x", "b": "y"}, directory)
        await united(sim, "ab", lists="abc")

    simulate(main, seed=sim_seed)


@PAUSES
def test_two_nodes_without_a_source_can_swap_addresses(sim_seed, pause):
    async def main(sim):
        await form(sim, "ab", disk=True)
        await move(sim, {"a": "b", "b": "a"}, pause=pause)
        await united(sim, "ab")

    simulate(main, seed=sim_seed)


@PAUSES
def test_three_nodes_without_a_source_can_swap_addresses(sim_seed, pause):
    async def main(sim):
        await form(sim, "abc", disk=True)
        await move(sim, {"a": "b", "b": "c", "c": "a"}, pause=pause)
        await united(sim, "abc")

    simulate(main, seed=sim_seed)


@PAUSES
def test_two_nodes_can_swap_addresses_while_a_third_runs(sim_seed, pause):
    async def main(sim):
        await form(sim, "abc", disk=True)
        await move(sim, {"a": "b", "b": "a"}, pause=pause)
        await united(sim, "abc")

    simulate(main, seed=sim_seed)


def test_nodes_that_move_one_after_the_other_stay_in_the_ring(sim_seed):
    async def main(sim):
        await form(sim, "abc", disk=True)
        for name in "abc":
            await sim.restart(name, address=f"{name}.new")
            await united(sim, "abc")

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("source", ["seed", "list"])
@pytest.mark.parametrize("host", ["a.lan", "A.LAN", "fd00::a", "fd00:0:0:0:0:0:0:a"])
def test_a_node_is_found_however_its_address_is_written(sim_seed, caplog, source, host):
    async def main(sim):
        sim.network.alias("a", host)
        await sim.start("a", disk=True)
        there = NodeInfo("a", host, PORT)
        options = {"seed": {"seeds": [str(there)]}, "list": {"discover": Listed(there)}}
        await sim.start("b", disk=True, **options[source])
        await united(sim, "ab")
        b = await sim.restart("b")
        await united(sim, "ab")
        await trio.sleep(150)
        assert not b.gossip.seeking

    with caplog.at_level(logging.WARNING):
        simulate(main, seed=sim_seed)
    assert not caplog.messages
