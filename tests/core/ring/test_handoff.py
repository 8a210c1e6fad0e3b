"""Handoff when a node leaves or shuts down while other members are down."""

from __future__ import annotations

import pytest
import trio

from clusterkit import GenServer, cast
from clusterkit.events import Left, LinkDown
from clusterkit.testing.sim import simulate
from tests.sim.rings import (
    at,
    form,
    form_at_once,
    links,
    listening,
    members,
    quiet,
    until,
)

ENDED: list[tuple[str, str]] = []


class RecordsEnd(GenServer):
    async def terminate(self, reason):
        ENDED.append((self.node.name, reason))


class Stuck(GenServer):
    @cast
    async def hang(self):
        await trio.sleep_forever()


@pytest.fixture(autouse=True)
def _clear_ended():
    ENDED.clear()


async def leave(node):
    """Leave the ring; return how long it took, and the member that has confirmed it."""
    began = trio.current_time()
    async with listening(node, Left) as received:
        await node.gossip.leave()
        await trio.lowlevel.checkpoint()
    return trio.current_time() - began, received[-1].told


def test_a_leaving_node_does_not_wait_for_members_known_to_be_down(sim_seed):
    async def main(sim):
        a, *_ = await form_at_once(sim, "abcde")
        for name in "bcde":
            await sim.crash(name)
        await trio.sleep(5)
        took, confirmed_by = await leave(a)
        assert confirmed_by is None
        assert took < 0.1

    simulate(main, seed=sim_seed)


def test_a_leaving_node_finds_the_only_live_member(sim_seed):
    async def main(sim):
        a, b, *_ = await form_at_once(sim, "abcdefghij")
        for name in "cdefghij":
            await sim.crash(name, silent=True)  # the others do not know yet
        took, confirmed_by = await leave(a)
        assert confirmed_by == "b"
        assert took < 3.5
        assert members(b) == "bcdefghij"

    simulate(main, seed=sim_seed)


def test_a_leaving_node_does_not_wait_for_members_that_never_ran(sim_seed):
    async def main(sim):
        a, _ = await form(sim, "ab")
        await a.gossip.minsert([at(f"n{i}") for i in range(40)])
        await quiet(sim)
        took, confirmed_by = await leave(a)
        assert confirmed_by == "b"
        assert took < 1.5

    simulate(main, seed=sim_seed)


def test_a_handoff_is_repeated_until_a_member_can_be_reached(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc", disk=True)
        sim.partition({"a"}, {"b", "c"})
        await trio.sleep(5)
        _, confirmed_by = await leave(a)
        assert confirmed_by is None
        sim.heal()
        await trio.sleep(20)
        assert members(b) == members(c) == "bc"

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("disk", [False, True], ids=["no_file", "file"])
def test_no_links_are_left_when_all_members_leave_at_once(sim_seed, disk):
    async def main(sim):
        nodes = await form_at_once(sim, "abcdef", disk=disk)
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(node.gossip.leave)
        for pause in (5, 10, 20, 40, 80):  # now and then they offer each other a state
            await trio.sleep(pause)
            await until(lambda: not any(map(links, nodes)))

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("silent", [False, True])
def test_actors_terminate_though_all_other_members_are_down(sim_seed, silent):
    async def main(sim):
        await form_at_once(sim, "abcdefghijklmno", actors={"x": RecordsEnd})
        for name in "bcdefghijklmno":
            await sim.crash(name, silent=silent)
        if not silent:
            await trio.sleep(5)
        began = sim.now
        await sim.stop("a")
        assert [name for name, _ in ENDED] == ["a"]
        assert sim.now - began < (8 if silent else 1)

    simulate(main, seed=sim_seed)


def test_actors_terminate_though_a_hook_never_returns(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", actors={"x": RecordsEnd})

        async def hook(old, new):
            await trio.sleep_forever()

        a.gossip.on_process(hook)
        await a.gossip.insert(at("x"))
        async with listening(b, LinkDown) as received:
            await sim.stop("a")
            await trio.sleep(1)
        assert [name for name, _ in ENDED] == ["a"]
        assert received == [LinkDown("a", "bye")]

    simulate(main, seed=sim_seed)


def test_an_actor_that_hangs_leaves_time_to_say_bye(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", actors={"s": Stuck}, disk=True)
        await a.cast("s", "hang")
        async with listening(b, LinkDown) as received:
            await sim.stop("a")
            await trio.sleep(1)
        assert received == [LinkDown("a", "bye")]

    simulate(main, seed=sim_seed)


def test_a_restarted_ring_actor_does_not_repeat_a_handoff(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc", disk=True)
        sim.partition({"a"}, {"b", "c"})
        await trio.sleep(5)
        await leave(a)
        for pause in (0, 5, 15):
            await trio.sleep(pause)
            (handover,) = a.gossip._membership.start()
            job = a.gossip._effects.submit([handover])
            with trio.fail_after(1):
                await job.done.wait()
        sim.heal()
        await trio.sleep(20)
        assert members(b) == members(c) == "bc"
        assert a.gossip._membership.owed == ()
        assert a.gossip.ignored.get("failed", 0) == 0

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("after", [n / 50 for n in range(6, 24, 2)])
def test_a_node_that_shuts_down_during_a_meeting_leaves_the_ring(after):
    async def main(sim):
        a = await sim.start("a")
        sim.delay("a", "b", 0.04)
        await sim.start("b", seeds=[a.address], on_exit="leave")
        await trio.sleep(after)
        await sim.stop("b")
        await trio.sleep(5)
        assert members(a) == "a"

    simulate(main)


def test_nodes_that_shut_down_together_hardly_wait_for_each_other(sim_seed):
    async def main(sim):
        await form(sim, "abc", on_exit="stay", disk=True)
        await trio.sleep(5)

        async def stop(name):
            await trio.sleep(sim.rng.random())
            began = sim.now
            await sim.stop(name)
            assert sim.now - began < 1.5  # the drain timeout is 10 s

        async with trio.open_nursery() as nursery:
            for name in "abc":
                nursery.start_soon(stop, name)

    for seed in range(sim_seed, sim_seed + 10):
        simulate(main, seed=seed)
