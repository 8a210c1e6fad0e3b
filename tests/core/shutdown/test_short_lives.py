"""A node that ends in good order during its first meeting is gone, and not dead."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from clusterkit.errors import ClusterError
from clusterkit.testing.sim import simulate
from tests.sim.rings import at, form, members, until

DELAY = 0.01
"""Seconds that a message takes. A meeting takes about ten of them."""

MOMENTS = [(step + 0.5) * DELAY for step in range(12)]


async def worker(sim, name, others="ab", **options):
    for other in others:
        sim.delay(name, other, DELAY)
    return await sim.start(name, **options)


async def try_to_meet(node, other):
    with suppress(ClusterError):
        await node.meet(other.address)


async def has_seeds(sim, hub, name, lasts):
    await worker(sim, name, seeds=[at("a"), at("b")])
    await trio.sleep(lasts)
    await sim.stop(name)


async def gives_up_its_meeting(sim, hub, name, lasts):
    node = await worker(sim, name)
    with trio.move_on_after(lasts):
        await node.meet(hub.address)
    await sim.stop(name)


async def leaves_first(sim, hub, name, lasts, *, force=False):
    node = await worker(sim, name, seeds=[hub.address])
    await trio.sleep(lasts)
    await node.gossip.leave(force=force)
    await sim.stop(name)


async def leaves_by_force(sim, hub, name, lasts):
    await leaves_first(sim, hub, name, lasts, force=True)


async def is_met(sim, hub, name, lasts):
    node = await worker(sim, name)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(try_to_meet, hub, node)
        await trio.sleep(lasts)
        await sim.stop(name)


async def brings_another(sim, hub, name, lasts):
    other = await worker(sim, f"{name}x", ["a", "b", name])
    node = await worker(sim, name)
    await node.meet(other.address)
    node.gossip.seek([hub.address])
    await trio.sleep(lasts)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sim.stop, name)
        nursery.start_soon(sim.stop, other.name)


LIVES = {
    life.__name__: life
    for life in (
        has_seeds,
        gives_up_its_meeting,
        leaves_first,
        leaves_by_force,
        is_met,
        brings_another,
    )
}


@pytest.mark.parametrize("life", LIVES)
def test_a_node_that_ends_at_any_moment_of_its_meeting_is_gone(sim_seed, life):
    async def main(sim):
        a, b = await form(sim, "ab", disk=True)
        for number, lasts in enumerate(MOMENTS):
            await LIVES[life](sim, a, f"w{number}", lasts)
        await trio.sleep(8)
        assert (members(a), members(b)) == ("ab", "ab")
        assert [link.peer for n in (a, b) for link in n.kernel.links()] == ["b", "a"]

    simulate(main, seed=sim_seed)


def test_a_node_is_gone_that_ends_while_its_seed_hangs(sim_seed):
    async def main(sim):
        a = await sim.start("a")
        node = await worker(sim, "w", "a")
        await node.kernel.connect(a.address)
        sim.pause("a")
        node.gossip.seek([a.address])
        await trio.sleep(0.1)
        await sim.stop("w")
        sim.resume("a")
        await until(lambda: a.gossip.has_parted_with("w"))
        assert members(a) == "a"

    simulate(main, seed=sim_seed)


def test_a_node_that_stays_a_member_has_left_and_is_not_dead(sim_seed):
    async def main(sim):
        a = await sim.start("a")
        for number, lasts in enumerate(MOMENTS):
            await worker(sim, f"w{number}", "a", seeds=[a.address], disk=True)
            await trio.sleep(lasts)
            await sim.stop(f"w{number}")
        assert {m.state for m in a.members.all() if m.id != "a"} == {"left"}

    simulate(main, seed=sim_seed)


def test_a_request_without_an_answer_leaves_time_to_leave(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        mute = await sim.start("mute")
        await b.kernel.connect(mute.address)
        sim.pause("mute")
        b.gossip.seek([mute.address])
        await trio.sleep(0.1)
        await b.shutdown(timeout=1.0)
        assert members(a) == "a"

    simulate(main, seed=sim_seed)
