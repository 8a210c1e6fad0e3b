"""A ring that still lists a node from before that node lost its state file."""

from __future__ import annotations

import pytest

from clusterkit.testing import simulate
from tests.promises import Promise
from tests.sim.rings import at, form, form_at_once, members, quiet


def rings(sim):
    return sorted({members(node) for node in sim.nodes.values()})


async def set_up_anew(sim, names, form_old=form, old="abs"):
    """Stop a ring, form one of `names` without state files, and start s with its file."""
    await form_old(sim, old, disk=True)
    for name in "sab":
        await sim.stop(name)
    await form(sim, names)
    await sim.restart("s")


@Promise("membership-is-stable")
@pytest.mark.parametrize(
    ("form_old", "old"), [(form, "abs"), (form, "sab"), (form_at_once, "abs")]
)
@pytest.mark.parametrize("pair", ["as", "sc"])
def test_an_old_state_file_takes_no_members(sim_seed, form_old, old, pair, caplog):
    async def main(sim):
        await set_up_anew(sim, "abcd", form_old, old)
        await quiet(sim)
        assert rings(sim) == ["abcd", "s"]
        assert "former_ring_declined" in caplog.text
        await sim.nodes[pair[0]].meet(at(pair[1]))
        await quiet(sim)
        assert rings(sim) == ["abcds"]

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("seeker", ["s", "c"])
def test_seeds_unite_the_former_ring_with_the_new_one(sim_seed, seeker):
    async def main(sim):
        await set_up_anew(sim, "abcd")
        sim.nodes[seeker].gossip.seek([at("a" if seeker == "s" else "s")])
        await quiet(sim)
        await quiet(sim)
        assert rings(sim) == ["abcds"]

    simulate(main, seed=sim_seed)


def test_nodes_that_leave_nobody_behind_return_to_their_former_ring(sim_seed):
    async def main(sim):
        await set_up_anew(sim, "ab")
        await quiet(sim)
        assert rings(sim) == ["abs"]

    simulate(main, seed=sim_seed)


@Promise("ring-change-holds")
def test_an_insert_waits_for_a_node_that_starts_later_in_another_ring(sim_seed):
    async def main(sim):
        s = await sim.start("s", disk=True)
        await s.gossip.insert(at("a"))
        await s.gossip.update(at("a"), 7)
        await sim.stop("s")
        await form(sim, "ca")
        await sim.restart("s")
        await quiet(sim)
        assert rings(sim) == ["as", "c"]

    simulate(main, seed=sim_seed)
