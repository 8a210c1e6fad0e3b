"""The state file: what a restart restores, and which files and disks are refused."""

from __future__ import annotations

import errno
import json
from dataclasses import replace

import pytest
import trio

from clusterkit.config import Config
from clusterkit.errors import StateError, StateInUse
from clusterkit.events import Removed, RingChanged
from clusterkit.names import Address
from clusterkit.node.creation import create_cluster
from clusterkit.testing.sim import simulate
from tests.promises import Promise
from tests.sim.rings import at, causes, form, links, listening, members, quiet, until

EIGHT_DAYS = 8 * 86_400
FULL = OSError(errno.ENOSPC, "no space left")


@pytest.mark.parametrize("end", ["crash", "stop"])
def test_a_restarted_member_returns_without_seeds(sim_seed, end):
    async def main(sim):
        a, b, c = await form(sim, "abc", disk=True)
        await getattr(sim, end)("c")
        await trio.sleep(30)
        assert members(a) == members(b) == "abc"
        c = await sim.restart("c")
        assert members(c) == "abc"
        await until(lambda: links(c) == "ab" and links(a) == "bc", 2)
        await c.gossip.insert(at("x"))
        await quiet(sim)
        assert [members(n) for n in (a, b, c)] == ["abcx"] * 3

    simulate(main, seed=sim_seed)


def test_a_restarted_cluster_returns_without_seeds(sim_seed):
    async def main(sim):
        await form(sim, "abcd", disk=True)
        await sim.nodes["a"].gossip.insert(at("x"))
        await quiet(sim)
        for name in "abcd":
            await sim.crash(name, silent=True)
        await trio.sleep(1000)
        for name in "dbca":
            await sim.restart(name)
        await quiet(sim)
        assert {members(node) for node in sim.nodes.values()} == {"abcdx"}
        assert {links(node) for node in sim.nodes.values()} == {
            "abc",
            "abd",
            "acd",
            "bcd",
        }

    simulate(main, seed=sim_seed)


def test_a_restarted_member_announces_its_new_address(sim_seed):
    async def main(sim):
        a, b, _ = await form(sim, "abc", disk=True)
        await sim.crash("c")
        async with listening(a, RingChanged) as received:
            c = await sim.restart("c", port=7099)
            await quiet(sim)
        assert c.address == "c@c:7099"
        for node in (a, b, c):
            assert {n.id: n.port for n in node.ring.nodes()}["c"] == 7099
            assert node.name == "c" or node.kernel.address_of("c") == Address("c", 7099)
        assert causes(received) == ["merge"]

    simulate(main, seed=sim_seed)


def test_a_member_with_a_wiped_disk_gets_the_ring_again(sim_seed):
    async def main(sim):
        a, b, _ = await form(sim, "abc", disk=True)
        await sim.crash("c")
        sim.disk("c").files.clear()
        c = await sim.restart("c")
        await quiet(sim)
        assert [members(n) for n in (a, b, c)] == ["abc"] * 3

    simulate(main, seed=sim_seed)


@Promise("ring-change-holds")
def test_a_node_removed_while_it_was_down_learns_of_it(sim_seed):
    async def main(sim):
        a, b, _ = await form(sim, "abc", disk=True)
        await sim.crash("c")
        await a.gossip.remove("c")
        await trio.sleep(60)
        c = await sim.restart("c")
        async with listening(c, Removed) as received:
            await quiet(sim)
        assert received == [Removed("a")]
        assert [members(n) for n in (a, b, c)] == ["ab", "ab", "c"]
        await sim.restart("c")
        await quiet(sim)
        assert members(sim.nodes["c"]) == "c"

    simulate(main, seed=sim_seed)


@Promise("ring-change-holds")
def test_a_confirmed_change_survives_an_immediate_crash(sim_seed):
    async def main(sim):
        a, *_ = await form(sim, "abc", disk=True)
        sim.partition({"a"}, {"b", "c"})
        await a.gossip.insert(at("x"))
        await sim.crash("a")
        sim.heal()
        a = await sim.restart("a")
        assert members(a) == "abcx"
        await quiet(sim)
        assert {members(node) for node in sim.nodes.values()} == {"abcx"}

    simulate(main, seed=sim_seed)


@Promise("ring-change-holds")
def test_a_leave_survives_an_immediate_crash(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc", disk=True)
        sim.partition({"c"}, {"a", "b"})
        await c.gossip.leave()
        await sim.crash("c")
        sim.heal()
        c = await sim.restart("c")
        assert members(c) == "c"
        await quiet(sim)
        await until(lambda: members(a) == members(b) == "ab")
        assert members(c) == "c"

    simulate(main, seed=sim_seed)


@Promise("membership-is-stable")
def test_a_node_with_a_state_file_stays_in_the_ring_at_shutdown(sim_seed):
    async def main(sim):
        a, _ = await form(sim, "ab", disk=True)
        await sim.stop("b")
        await trio.sleep(10)
        assert members(a) == "ab"

    simulate(main, seed=sim_seed)


def test_a_node_without_a_state_file_leaves_at_shutdown(sim_seed):
    async def main(sim):
        a, _ = await form(sim, "ab")
        await sim.stop("b")
        await trio.sleep(1)
        assert members(a) == "a"
        assert links(a) == ""

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize(
    ("on_exit", "disk", "left"),
    [("stay", False, "ab"), ("leave", True, "a")],
)
def test_on_exit_overrides_what_happens_at_shutdown(sim_seed, on_exit, disk, left):
    async def main(sim):
        a, _ = await form(sim, "ab", disk=disk, on_exit=on_exit)
        await sim.stop("b")
        await trio.sleep(1)
        assert members(a) == left

    simulate(main, seed=sim_seed)


def test_a_node_that_has_left_can_start_in_another_ring(sim_seed):
    async def main(sim):
        await form(sim, "ab", disk=True)
        await sim.nodes["b"].gossip.leave()
        await sim.stop("b")
        b = await sim.start("b", disk=True, ring="other")
        await quiet(sim)
        assert members(b) == "b"
        assert b.gossip.name == "other"

    simulate(main, seed=sim_seed)


def test_the_state_of_another_ring_is_refused():
    async def main(sim):
        await sim.start("a", disk=True, ring="red")
        await sim.crash("a")
        kept = dict(sim.disk("a").files)
        with pytest.raises(StateError, match=r"'red' does not match 'blue'"):
            await sim.start("a", disk=True, ring="blue")
        assert sim.disk("a").files == kept
        assert (await sim.start("a", disk=True, ring="red")).gossip.name == "red"

    simulate(main)


def test_the_state_of_another_node_is_refused():
    async def main(sim):
        await sim.start("a", state="/state")
        await sim.crash("a")
        with pytest.raises(StateError, match="'a', not to b"):
            await sim.start("b", host="a", state="/state")

    simulate(main)


def damaged(content):
    yield content[: len(content) // 2]
    yield b""
    yield b'"text"'
    yield b"\xff" + content
    plain = json.loads(content)
    yield json.dumps({**plain, "crc32": plain["crc32"] ^ 1}).encode()
    yield json.dumps({**plain, "clusterkit": 99}).encode()
    yield content.replace(b'"port"', b'"prot"', 1).replace(b"128", b"129", 1)


def test_a_damaged_file_is_refused_and_not_changed():
    async def main(sim):
        await sim.start("a", disk=True)
        await sim.crash("a")
        files = sim.disk("a").files
        (path, content), *_ = files.items()
        for wrong in damaged(content):
            files[path] = wrong
            with pytest.raises(StateError, match="move the file away"):
                await sim.restart("a")
            assert files == {path: wrong}
        files[path] = content
        await sim.restart("a")

    simulate(main)


def test_a_file_that_cannot_be_read_is_refused():
    async def main(sim):
        await sim.start("a", disk=True)
        await sim.crash("a")
        sim.disk("a").fail_next(OSError(errno.EIO, "bad sector"), "read")
        with pytest.raises(StateError, match="bad sector"):
            await sim.restart("a")

    simulate(main)


def weights(node):
    return dict(node.ring.weights())


@pytest.mark.parametrize("seeds", [[], [at("b")]], ids=["none", "only itself"])
def test_an_outdated_file_is_refused_if_the_node_would_stay_alone(seeds):
    async def main(sim):
        await form(sim, "ab", disk=True)
        await sim.crash("b")
        await sim.skip(EIGHT_DAYS)
        for _ in range(2):  # the first refusal has not replaced the file
            with pytest.raises(StateError, match=r"older than.*--meet.*a@a:7022"):
                await sim.start("b", disk=True, seeds=seeds)

    simulate(main)


def test_a_single_node_starts_with_an_outdated_file():
    async def main(sim):
        a = await sim.start("a", disk=True)
        await a.gossip.update(a.address, 5)
        await sim.stop("a")
        await sim.skip(EIGHT_DAYS)
        assert weights(await sim.restart("a")) == {"a": 5}

    simulate(main)


@pytest.mark.parametrize("order", ["abc", "cba"])
def test_a_ring_returns_from_outdated_files_with_its_weights(order, sim_seed, caplog):
    """In a circle of seeds, a lone node asks a ring, and a ring asks a lone node."""
    given = {"a": 3, "b": 5, "c": 7}

    async def main(sim):
        for name, seed in zip("abc", "bca", strict=True):
            node = await sim.start(name, disk=True, seeds=[at(seed)])
        await sim.converged()
        for name, weight in (given | {"x": 9}).items():
            await node.gossip.update(at(name), weight)
        await quiet(sim)
        for name in given:
            await sim.stop(name)
        await sim.skip(EIGHT_DAYS)
        for name in order:
            await sim.restart(name)
            await quiet(sim)
        assert [weights(node) for node in sim.nodes.values()] == [given] * 3

    simulate(main, seed=sim_seed)
    logged = [line for line in caplog.messages if "state_file_outdated" in line]
    assert ["x@x:7022 (9)" in line for line in logged] == [True] * 3


def test_a_lone_node_keeps_its_weight_when_a_ring_meets_it():
    async def main(sim):
        a, _ = await form(sim, "ab")
        c = await sim.start("c")
        await c.gossip.update(c.address, 5)
        await a.meet(c.address)
        await quiet(sim)
        assert weights(a)["c"] == 5

    simulate(main)


@Promise("membership-is-stable")
def test_the_file_of_an_idle_ring_does_not_become_too_old(sim_seed):
    async def main(sim):
        config = Config(tombstone_ttl=60.0)
        await form(sim, "ab", disk=True, config=config)
        await trio.sleep(250)
        await sim.restart("b")
        await quiet(sim)
        assert members(sim.nodes["b"]) == "ab"

    simulate(main, seed=sim_seed)


def test_a_file_in_use_by_another_process_is_refused():
    async def main(sim):
        await sim.start("a", disk=True)
        disk = sim.disk("a").share()
        platform = sim.platform("a")
        with pytest.raises(StateInUse):
            async with create_cluster(
                "a",
                "a",
                7099,
                cookie="simulated",
                state="/state/a",
                platform=replace(platform, disk=disk),
            ):
                pass

    simulate(main)


def test_a_full_disk_fails_the_command_and_nothing_is_sent(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", disk=True)
        await quiet(sim)
        sim.disk("a").capacity = 0
        for operation in (
            a.gossip.insert(at("x")),
            a.gossip.insert(at("x")),  # it is a member already, but not on disk
            a.gossip.update(b.address, 3),
            a.gossip.remove("b"),
        ):
            with pytest.raises(StateError, match="space"):
                await operation
        await trio.sleep(10)
        assert members(b) == "ab"
        assert b.ring.weight("b") == 128

    simulate(main, seed=sim_seed)


def test_a_change_is_published_once_it_can_be_saved(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", disk=True)
        await quiet(sim)
        hooked = []
        a.gossip.on_process(lambda old, new: hooked.append(sorted(new.weights())))
        sim.disk("a").capacity = 0
        async with listening(a, RingChanged) as received:
            with pytest.raises(StateError):
                await a.gossip.insert(at("x"))
            await trio.sleep(5)
            assert received == hooked == []
            sim.disk("a").capacity = None
            await quiet(sim)
        assert causes(received) == ["insert"]
        assert hooked == [["a", "b", "x"]]
        assert members(b) == "abx"

    simulate(main, seed=sim_seed)


def test_a_leave_is_announced_once_it_can_be_saved(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc", disk=True)
        await quiet(sim)
        sim.disk("c").capacity = 0
        with pytest.raises(StateError):
            await c.gossip.leave()
        await trio.sleep(10)
        assert members(a) == "abc"
        sim.disk("c").capacity = None
        await quiet(sim)
        await until(lambda: members(a) == members(b) == "ab")

    simulate(main, seed=sim_seed)


def test_a_full_disk_does_not_delay_a_shutdown():
    async def main(sim):
        await form(sim, "ab", disk=True, on_exit="leave")
        sim.disk("b").capacity = 0
        before = sim.now
        await sim.stop("b")
        assert sim.now - before < 1

    simulate(main)


def test_restarts_do_not_grow_the_vector_clock():
    async def main(sim):
        a, b, _ = await form(sim, "abc", disk=True)
        for i in range(1000):
            c = await sim.restart("c")
            if i % 100 == 0:
                await quiet(sim)
                await c.gossip.update(c.address, i + 1)
        await quiet(sim)
        assert {members(n) for n in (a, b, c)} == {"abc"}
        assert len(a.gossip.clock) <= 3
        assert c.ring == a.ring

    simulate(main)


def test_new_nodes_of_the_same_name_do_not_grow_the_vector_clock():
    async def main(sim):
        a, b, _ = await form(sim, "abc")
        for i in range(40):
            c = await sim.restart("c")
            if i % 10 == 0:
                await quiet(sim)
        await quiet(sim)
        assert {members(n) for n in (a, b, c)} == {"abc"}
        assert len(a.gossip.clock) <= 3

    simulate(main)


def test_a_seed_known_from_the_file_counts_as_met(sim_seed):
    async def main(sim):
        await sim.start("a", disk=True)
        await sim.start("b", disk=True, seeds=[at("a")])
        await quiet(sim)
        await sim.restart("b")
        await quiet(sim)
        assert sim.nodes["b"].gossip.seeking == ()

    simulate(main, seed=sim_seed)
