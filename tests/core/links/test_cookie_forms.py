"""Nodes whose cookies differ only in how they were given, as by a line break."""

from __future__ import annotations

import pytest

from clusterkit.testing.sim import simulate
from tests.sim.rings import at


@pytest.mark.parametrize(
    ("one", "other"),
    [("monster\n", "monster"), ("monster", "monster\r\n"), ('"monster"', "monster\n")],
)
def test_nodes_with_the_same_secret_in_another_form_meet(one, other):
    async def main(sim):
        await sim.start("a", cookie=one)
        await sim.start("b", cookie=other, seeds=[at("a")])
        await sim.converged()

    simulate(main)


@pytest.mark.parametrize("upgraded", ["a", "b"])
def test_a_node_that_has_only_the_value_as_it_was_given_is_met(upgraded):
    async def main(sim):
        for name in "ab":
            await sim.start(name, cookie="monster\n")
            if name != upgraded:
                sim.nodes[name].kernel.use_cookies([b"monster\n"])
        await sim.nodes["b"].meet(at("a"))
        await sim.converged()

    simulate(main)
