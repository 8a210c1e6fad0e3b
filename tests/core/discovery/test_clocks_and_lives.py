"""Restarted nodes are accepted with a wrong clock, and former processes are not."""

from __future__ import annotations

import pytest
import trio

from clusterkit.core.ring.membership import Membership
from clusterkit.errors import NameTaken
from clusterkit.testing.sim import simulate
from tests.promises import Promise
from tests.sim.rings import at, form, links, members, until

from .directory import WAYS, united

HOUR = 3600.0


async def back_in_time(sim, host, end, seconds=HOUR):
    """End a node, and start it with its clock set back."""
    await getattr(sim, end)(host)
    sim.set_clock(host, -seconds)
    return await sim.restart(host)


@pytest.mark.parametrize(
    ("directory", "end", "disk"),
    # Each way has both ends, one of them with a state file.
    [
        (way, end, (end == "stop") == (way in {"seeds", "seed_file", "dns"}))
        for way in WAYS
        for end in ("stop", "crash")
    ],
    indirect=["directory"],
)
def test_a_node_whose_clock_was_set_back_rejoins(sim_seed, directory, end, disk):
    async def main(sim):
        await directory.start(sim, "abc", disk=disk, on_exit="leave")
        await trio.sleep(10)
        # A beacon is refused if the clocks differ by more than half a minute.
        seconds = 25.0 if directory.way == "beacons" else HOUR
        await back_in_time(sim, "c", end, seconds)
        await united(sim, "abc")

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("end", ["stop", "crash"])
def test_a_seed_whose_clock_was_set_back_is_met_again(sim_seed, end):
    async def main(sim):
        a = await sim.start("a")
        for name in "bc":
            await sim.start(name, seeds=[a.address], disk=True)
        await united(sim, "abc")
        await trio.sleep(10)
        await back_in_time(sim, "a", end)
        await united(sim, "abc")

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("end", ["stop", "crash"])
def test_a_node_with_its_clock_set_back_meets_first_who_does_not_know_it(sim_seed, end):
    async def main(sim):
        await sim.start("a")
        await sim.start("b", seeds=[at("a")])
        await united(sim, "ab")
        await trio.sleep(10)
        await getattr(sim, end)("b")
        sim.partition("a")
        await sim.start("c", seeds=[at("a")])
        sim.set_clock("b", -HOUR)
        await sim.start("b", seeds=[at("c")])
        await until(lambda: members(sim.nodes["c"]) == "bc")
        await trio.sleep(10)
        sim.heal()
        await united(sim, "abc")

    simulate(main, seed=sim_seed)


async def replaced(sim, name, **options):
    """Pause a node, and start its successor on a spare host with the same address.

    The paused process keeps its own address, as on a machine that was cut off from its
    cluster's control. Return the successor.
    """
    sim.pause(name)
    await until(lambda: links_of_others_end(sim, name), 60)
    sim.disk("spare").files.update(sim.disk(name).files)
    return await sim.start(name, host="spare", **options)


def links_of_others_end(sim, name):
    others = [node for host, node in sim.nodes.items() if host != name]
    return all(name not in links(node) for node in others)


@Promise("replaced-process-exits")
@pytest.mark.parametrize("source", ["seeds", "state_file"])
@pytest.mark.parametrize("restarts", [False, True], ids=["alone", "while_c_restarts"])
def test_a_former_process_that_wakes_ends(sim_seed, source, restarts):
    async def main(sim):
        seeds = [at("b"), at("c")] if source == "seeds" else []
        options = {"disk": True, "seeds": seeds, "may_end_with": NameTaken}
        await sim.start("b", disk=True)
        await sim.start("c", disk=True, seeds=[at("b")])
        a = await sim.start("a", **options)
        await a.meet(at("b"))
        await united(sim, "abc")
        successor = await replaced(sim, "a", **options)
        await until(lambda: links(successor) == "bc")
        if restarts:
            await sim.crash("c")
        sim.resume("a")
        if restarts:
            await sim.restart("c")
        await until(lambda: "a" not in sim.nodes, 30)
        await trio.sleep(10)
        assert sim.nodes["spare"] is successor
        assert links(successor) == "bc"
        assert {members(node) for node in sim.nodes.values()} == {"abc"}

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("source", ["seeds", "beacons", "command"])
def test_a_second_process_of_a_name_displaces_no_live_one(sim_seed, source):
    async def main(sim):
        b, a, _ = await form(sim, "bac")
        options = {
            "seeds": {"seeds": [at("b")]},
            "beacons": {"discover": True},
            "command": {},
        }[source]
        options |= {"host": "other", "may_end_with": NameTaken}
        second = await sim.start("a", **options)
        if source == "command":
            with pytest.raises(NameTaken):
                await second.meet(b.address)
        await trio.sleep(60)
        assert sim.nodes["a"] is a
        assert links(a) == "bc"
        assert b.ring.get("a").host == "a"

    simulate(main, seed=sim_seed)


def test_a_node_that_raises_its_incarnation_amid_a_meeting_joins(sim_seed, monkeypatch):
    """It declines the answer to its first request, and that is no removal."""
    meet = Membership.meet

    def meet_and_outgrow(membership, *args, **kwargs):
        monkeypatch.setattr(Membership, "meet", meet)
        membership._local.incarnation -= 1
        effects = meet(membership, *args, **kwargs)
        membership.outgrow(membership.incarnation + 1)
        return effects

    async def main(sim):
        a = await sim.start("a")
        monkeypatch.setattr(Membership, "meet", meet_and_outgrow)
        await sim.start("b", seeds=[a.address])
        await united(sim, "ab")

    simulate(main, seed=sim_seed)
